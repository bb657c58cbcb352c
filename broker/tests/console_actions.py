"""The console's forms, confirmations, failed pages and sign-out, for management.py.

The checks run on a single node and on a cluster. The browser uses n1, and the other requests go to the last node.
"""

import json

from http_calls import send
from selenium.webdriver import ActionChains, Keys
from selenium.webdriver.common.by import By


class Session:
    """A browser on the console, and a second client that changes things elsewhere."""

    def __init__(self, cluster, console, until):
        self.cluster, self.console, self.until, self.driver = cluster, console, until, console.driver

    def api(self, method, path, body=None):
        status, _, text = send(list(self.cluster.http.values())[-1], method, path, body)
        assert status < 300, f"{method} {path}: {status} {text}"
        return json.loads(text) if text else None

    def declare(self, queue, messages=0, **declaration):
        self.api("PUT", f"queues/%2F/{queue}", declaration)
        self.publish(queue, messages)

    def publish(self, queue, count):
        for number in range(count):
            self.api("POST", "exchanges/%2F/amq.default/publish", {"routing_key": queue, "payload": f"order {number}"})

    def take_all(self, queue):
        return self.api("POST", f"queues/%2F/{queue}/get", {"count": 100, "ackmode": "ack_requeue_false"})

    def open_queue(self, queue, ready):
        self.console.go(f"#/queues/%2F/{queue}")
        self.until(f"the page of {queue}", lambda: self.texts("main h1") == [queue])
        self.shows_ready(ready)

    def shows_ready(self, count):
        self.until(f"{count} ready messages", lambda: self.texts(".figures b")[:1] == [str(count)])

    def texts(self, selector):
        script = "return [...document.querySelectorAll(arguments[0])].map((it) => it.textContent)"
        return self.driver.execute_script(script, selector)

    def find(self, selector):
        return self.driver.find_element(By.CSS_SELECTOR, selector)

    def action(self):
        return self.find("dialog .tools button:last-child")

    def fill(self, **values):
        for name, value in values.items():
            field = self.find(f"dialog [name={name}]")
            if field.tag_name != "select":
                field.clear()
            field.send_keys(value)

    def answer(self):
        """Waits for the dialog's answer, or returns "closed"."""
        script = """
            const dialog = document.querySelector('dialog');
            if (dialog.querySelector('[type=button][aria-disabled=true]')) return null;
            return dialog.open ? dialog.querySelector('[role=status]').innerText : 'closed';
        """
        return self.until("the dialog's answer", lambda: self.driver.execute_script(script))

    def submit(self, **values):
        self.fill(**values)
        self.action().click()
        return self.answer()

    def refuses(self, button, cause, **values):
        self.console.press(button)
        answer = self.submit(**values)
        assert cause in answer, f"{button} with {values}: {answer}"
        self.close()

    def close(self):
        self.console.press_last("Close")

    def press_in_row(self, table, name, button):
        row = f"//*[@id='table-{table}']//tr[td[1]='{name}']//button[text()='{button}']"
        self.until(f"the row of {name}", lambda: self.driver.find_elements(By.XPATH, row))[0].click()

    def click_at(self, element, count):
        """Clicks where the element is now, as click number `count` of a series. Returns a function for the next."""
        script = "const it = arguments[0].getBoundingClientRect(); return {x: it.x + it.width / 2, y: it.y + it.height / 2}"
        point = self.driver.execute_script(script, element)

        def click(count):
            for kind in ("mousePressed", "mouseReleased"):
                event = {"type": kind, "button": "left", "clickCount": count, **point}
                self.driver.execute_cdp_cmd("Input.dispatchMouseEvent", event)

        click(count)
        return click

    def pictures(self, name):
        """Checks that the page and its dialog fit a phone, and leaves a picture at both widths."""
        for width in (390, 1280):
            size = {"width": width, "height": 844, "deviceScaleFactor": 1, "mobile": False}
            self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
            script = "return [...document.querySelectorAll('html, dialog')].map((it) => it.scrollWidth - it.clientWidth)"
            assert not any(self.driver.execute_script(script)), f"{name} is too wide for {width} pixels"
            self.console.picture(f"{len(self.cluster.http)}-{name}-{width}")


def check_actions(cluster, console, until):
    session = Session(cluster, console, until)
    for check in (
        the_overview_promises_no_replica_that_is_missing,
        looking_changes_no_message,
        a_double_click_acts_once,
        counts_stay_current_beside_a_selection_and_in_a_confirmation,
        a_row_keeps_its_own_button,
        a_failed_page_has_no_buttons,
        errors_name_their_cause,
        adding_a_user_is_all_or_nothing,
        an_administrator_remains,
        signing_out_forgets_the_login,
        a_stopped_node_leaves_no_figures,
    ):
        check(session)
    script_errors = [it for it in console.driver.get_log("browser") if it["source"] in ("javascript", "security")]
    assert script_errors == [], script_errors


def the_overview_promises_no_replica_that_is_missing(session):
    session.console.shows("Nothing needs you")
    if len(session.cluster.http) == 1:
        session.console.shows("A single node has no replica to spare")
    else:
        assert "to spare" not in session.console.text()
        session.declare("alone", arguments={"x-queue-type": "quorum", "x-quorum-initial-group-size": 1})
        session.console.shows("1 queue has no replica to spare")
    assert "member to spare" not in session.console.text()
    session.pictures("overview")


def looking_changes_no_message(session):
    session.declare("limited", 1, arguments={"x-queue-type": "quorum", "x-delivery-limit": 2})
    session.declare("transient", 1, durable=False)
    for queue in ("limited", "transient"):
        session.open_queue(queue, 1)
        session.console.press("Look at messages")
        for _ in range(4):
            assert "order 0" in session.submit()
        session.pictures("look")
        assert "from 1 to 1000" in session.submit(count="0")
        assert "whole number" in session.submit(count="1.5")
        session.close()
        assert [(it["payload"], it["redelivered"]) for it in session.take_all(queue)] == [("order 0", False)]


def a_double_click_acts_once(session):
    session.declare("clicks")
    session.open_queue("clicks", 0)
    session.console.press("Publish a message")

    session.fill(payload="fast")
    ActionChains(session.driver).double_click(session.action()).perform()
    assert "A queue has it." in session.answer()

    # The node usually answers before a person's second click.
    session.fill(payload="slow")
    click = session.click_at(session.action(), 1)
    session.answer()
    click(2)
    click(1)
    session.action().send_keys(Keys.ENTER)
    session.answer()
    session.pictures("publish")

    session.fill(payload="repeated")
    session.driver.execute_script("arguments[0].click(); arguments[0].click()", session.action())
    session.answer()
    session.console.press("Publish it again")
    session.answer()
    session.close()

    # A second click that lands on a confirmation does not confirm.
    session.console.press("Purge")
    session.click_at(session.action(), 2)
    session.close()
    assert [it["payload"] for it in session.take_all("clicks")] == ["fast", "slow", "repeated", "repeated"]


def counts_stay_current_beside_a_selection_and_in_a_confirmation(session):
    session.declare("growing", 9)
    session.open_queue("growing", 9)
    session.driver.execute_script("getSelection().selectAllChildren(document.querySelector('main h1'))")
    session.publish("growing", 20)
    session.shows_ready(29)
    assert session.driver.execute_script("return getSelection().toString()") == "growing"
    session.pictures("queue")

    for button, ready in (("Delete", 29), ("Purge", 30)):
        session.console.press(button)
        session.console.shows(f"it had {ready} ready messages")
        session.publish("growing", 1)
        session.console.shows(f"it had {ready + 1} ready messages")
        assert not any(character.isdigit() for character in session.action().text)
        session.pictures(button.lower())
        session.close()

    session.console.press("Purge")
    assert session.submit() == "closed"
    session.shows_ready(0)


def a_row_keeps_its_own_button(session):
    session.api("PUT", "exchanges/%2F/second", {})
    session.console.go("#/exchanges")
    row = "//tr[td[1]='second']//button[text()='Delete']"
    button = session.until("the exchange", lambda: session.driver.find_elements(By.XPATH, row))[0]
    session.api("PUT", "exchanges/%2F/first", {})
    session.console.shows("first")
    button.click()
    assert session.texts("dialog h1") == ["Delete the exchange second?"]
    session.close()


def a_failed_page_has_no_buttons(session):
    session.declare("doomed")
    for address, title in (
        ("#/queues/%2F/missing", "There is no queue 'missing' in the virtual host '/'."),
        ("#/queues/nowhere/doomed", "There is no virtual host 'nowhere'."),
        ("#/queues/%2F/100%", "No such page"),
        ("#/constructor", "No such page"),
    ):
        session.open_queue("doomed", 0)
        session.console.press("Purge")
        session.console.go(address)
        session.console.shows(title)
        assert session.texts("main button, dialog[open] button") == [], address

    session.open_queue("doomed", 0)
    session.api("DELETE", "queues/%2F/doomed")
    session.console.shows("No such queue")
    assert session.texts("main button") == []
    session.pictures("missing")


def errors_name_their_cause(session):
    session.console.go("#/queues")
    for cause, values in (
        ("“Name” must not be empty", {}),
        ("“Virtual host” must not be empty", {"name": "new", "vhost": ""}),
        ("There is no virtual host 'nowhere'.", {"name": "new", "vhost": "nowhere"}),
        ("“Arguments” is not valid JSON", {"name": "new", "arguments": "{"}),
        ("“Arguments” must be a JSON object", {"name": "new", "arguments": "[1]"}),
        ("cannot use the name '..'", {"name": ".."}),
        ("The queue 'clicks' exists already", {"name": "clicks"}),
        ("It exists already, with other settings", {"name": "limited"}),
    ):
        session.refuses("Declare a queue", cause, **values)

    session.console.go("#/exchanges")
    session.refuses("Declare an exchange", "“Name” must not be empty")
    session.refuses("Bind", "There is no queue 'missing' in the virtual host '/'.", queue="missing")
    session.press_in_row("exchanges", "first", "Bind")
    session.api("DELETE", "exchanges/%2F/first")
    assert "There is no exchange 'first'" in session.submit(queue="clicks")
    session.close()

    session.console.go("#/admin")
    session.refuses("Add a virtual host", "The virtual host '/' exists already", name="/")
    session.api("PUT", "policies/%2F/kept", {"pattern": "^none", "definition": {"max-length": 1}})
    session.console.shows("^none")
    session.refuses("Set a policy", "The policy 'kept' exists already", name="kept")
    assert session.api("GET", "policies/%2F/kept")["pattern"] == "^none"


def adding_a_user_is_all_or_nothing(session):
    before = [session.api("GET", "users"), session.api("GET", "permissions")]
    for cause, values in (
        ("The user 'guest' exists already", {"name": "guest", "password": "other"}),
        ("There is no virtual host 'nowhere'", {"name": "ann", "password": "secret", "vhost": "nowhere"}),
        ("not a valid regular expression", {"name": "ann", "password": "secret", "read": "("}),
        ("“Password” must not be empty", {"name": "ann"}),
        ("“Name” must not be empty", {"password": "secret"}),
    ):
        session.refuses("Add a user", cause, **values)
    assert [session.api("GET", "users"), session.api("GET", "permissions")] == before

    session.console.press("Add a user")
    session.submit(name="guest", password="secret", tags="administrator")
    session.pictures("add-user")
    assert session.submit(name="ann") == "closed"
    session.until("ann's permissions", lambda: "annadministrator/: .*, .*, .*Delete" in session.texts("#table-users tr"))


def an_administrator_remains(session):
    session.press_in_row("users", "guest", "Delete")
    session.console.shows("You cannot delete your own user")
    assert session.texts("dialog button") == ["Close"]
    session.close()
    session.pictures("admin")


def signing_out_forgets_the_login(session):
    driver, address = session.driver, f"127.0.0.1:{session.cluster.http['n1']}"
    session.console.shows("Signed in as guest")
    first_tab = driver.current_window_handle
    driver.switch_to.new_window("tab")
    driver.get(f"http://{address}/")
    session.console.press("Sign out")
    session.console.shows("You are signed out")
    session.pictures("signed-out")
    driver.get(f"http://{address}/api/whoami")
    assert "guest" not in driver.page_source
    driver.close()

    driver.switch_to.window(first_tab)
    session.console.shows("You are signed out")
    driver.get(f"http://ann:secret@{address}/#/admin")
    session.console.shows("Signed in as ann")
    session.press_in_row("users", "guest", "Delete")
    assert session.submit() == "closed"
    session.until("guest to be gone", lambda: session.texts("#table-users td:first-child") == ["ann"])


def a_stopped_node_leaves_no_figures(session):
    session.open_queue("clicks", 0)
    session.console.press("Publish a message")
    session.cluster.stop()
    assert "does not answer. The change may still have happened" in session.submit(payload="late")
    session.close()
    session.console.shows("This page cannot be shown")
    assert session.texts("main button, .figures") == []
    session.console.press("Sign out")
    session.console.shows("You are still signed in")
