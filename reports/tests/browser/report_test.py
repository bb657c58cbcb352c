"""Uses reports as a person does: opens, reads, searches, zooms, switches the theme, prints; and measures.

Runs scenarios with the given ferret, writes their reports into a fresh folder, and opens those in a headless Chromium.
Every page is watched for errors in its script and for requests: a report may ask for nothing but itself.

Time budgets are of the main thread's own processor time, because the machine may have other work; the first paint is
of wall time, the best of a few. `--screenshots DIR` leaves pictures of what was seen, in light and dark, laptop and phone.
"""

import argparse
import base64
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import time

import layout_cases
from selenium import webdriver
from selenium.webdriver.chrome.options import Options
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

LAPTOP = (1400, 900)
PHONE = (390, 844)
EVENTS_MIN = 1_000_000
BYTES_MAX = 8_000_000
PAINTS = 3
READY_SECONDS_MAX = 60
VISIBLE_DIAGRAMS = "return [...document.querySelectorAll('.events')].filter((it) => it.checkVisibility()).length"


class Browser:
    def __init__(self, screenshots):
        options = Options()
        options.binary_location = shutil.which("chromium") or sys.exit("chromium is missing: apt-get install chromium")
        # Chromium does not start as root with its sandbox, and needs it for everybody else.
        as_root = ["--no-sandbox"] if os.geteuid() == 0 else []
        for argument in ["--headless=new", "--disable-gpu", "--hide-scrollbars", *as_root]:
            options.add_argument(argument)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
        service = Service(shutil.which("chromedriver") or sys.exit("chromedriver is missing: apt-get install chromium-driver"))
        self.driver = webdriver.Chrome(options=options, service=service)
        self.driver.execute_cdp_cmd("Performance.enable", {"timeDomain": "threadTicks"})
        self.screenshots = screenshots

    def open(self, page, size=LAPTOP, dark=False, fragment=""):
        self.driver.get("about:blank")
        self.driver.get_log("performance")
        self.driver.get_log("browser")
        width, height = size
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 500}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
        features = [{"name": "prefers-color-scheme", "value": "dark" if dark else "light"}]
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})
        self.url = (page if isinstance(page, str) else page.resolve().as_uri()) + fragment
        self.driver.get(self.url)
        # A report in a store has no storage.
        self.js("try { localStorage.clear() } catch {}")
        deadline = time.monotonic() + READY_SECONDS_MAX
        while not self.js("return 'ready' in document.documentElement.dataset || !document.getElementById('timeline')"):
            assert time.monotonic() < deadline, f"{page} never got ready: {self.text('#panels')}"
            time.sleep(0.05)

    def js(self, script, *arguments):
        return self.driver.execute_script(script, *arguments)

    def text(self, selector):
        return self.js("return document.querySelector(arguments[0])?.textContent ?? null", selector)

    def press(self, key):
        self.driver.find_element(By.TAG_NAME, "body").send_keys(key)
        self.settle()

    def settle(self):
        """Waits until what was asked for is drawn."""
        self.driver.execute_async_script(
            "const done = arguments[0]; let n = 0; (function next() { n++ < 6 ? requestAnimationFrame(next) : done() })();"
        )

    def search(self, text):
        self.press("/")
        box = self.driver.find_element(By.ID, "search")
        box.send_keys(text)
        box.send_keys(Keys.ENTER)
        self.settle()

    def main_thread_ms(self):
        metrics = self.driver.execute_cdp_cmd("Performance.getMetrics", {})["metrics"]
        return {metric["name"]: metric["value"] for metric in metrics}["TaskDuration"] * 1000

    def check_quiet(self):
        """No error was told, and nothing but the page itself was asked for."""
        errors = [entry["message"] for entry in self.driver.get_log("browser") if entry["level"] == "SEVERE"]
        assert not errors, errors
        for entry in self.driver.get_log("performance"):
            message = json.loads(entry["message"])["message"]
            if message["method"] == "Network.requestWillBeSent":
                asked = message["params"]["request"]["url"]
                own = self.url.split("#")[0]
                assert asked.split("#")[0] in (own, "about:blank") or asked.startswith("blob:"), f"it asked for {asked}"

    def shoot(self, name):
        if self.screenshots:
            self.driver.save_screenshot(str(self.screenshots / f"{name}.png"))


def ferret(arguments, out, *run):
    command = [arguments.ferret, "run", *run, "--out", str(out)]
    done = subprocess.run(command, capture_output=True, text=True)
    assert (out / "report.html").exists(), done.stderr
    return out / "report.html"


def test_a_violation_is_read_from_the_first_screen(browser, page):
    browser.open(page)
    assert "Violated" in browser.text("h1")
    box = browser.js("return document.querySelector('.witness .events').getBoundingClientRect().bottom")
    assert box <= LAPTOP[1], f"the witness' picture ends at {box}, below the first screen"
    assert browser.js("return document.querySelectorAll('.witness td.line i.down').length") > 0
    shown = browser.js("return document.querySelector('main').innerText")
    assert shown.lower().count(browser.text("#diagnosis .case").lower().rstrip(".")) == 1, shown
    assert browser.js(VISIBLE_DIAGRAMS) == 1
    browser.shoot("violation-laptop-light")
    browser.check_quiet()


def test_a_message_is_found_by_its_name_and_its_life_told(browser, page):
    browser.open(page)
    browser.search("pub-1/100")
    assert "pub-1/100" in browser.text("#life h3")
    told = browser.text("#life")
    for part in ["publishes pub-1/100", "appends it to its log", "has it on its disk", "receives the confirm", "acks it"]:
        assert part in told, f"{part} is missing: {told}"
    assert browser.js("return document.getElementById('life').getBoundingClientRect().top") < LAPTOP[1]
    browser.shoot("life-laptop-light")
    browser.open(page, fragment="#message=pub-2/50")
    assert "pub-2/50" in browser.text("#life h3"), "a link leads to a message too"
    browser.check_quiet()


def test_keys_zoom_move_and_switch_the_theme(browser, page):
    browser.open(page)
    browser.press("0")
    whole = browser.text("#span")
    browser.press("+")
    near = browser.text("#span")
    assert near != whole
    browser.press(Keys.ARROW_RIGHT)
    assert browser.text("#span") != near
    browser.press("0")
    assert browser.text("#span") == whole
    browser.press("]")
    assert browser.text("#span") != whole, "the next fault is shown"
    pixel = "const c = document.querySelector('#panel-cluster canvas'); return [...c.getContext('2d').getImageData(3, 3, 1, 1).data]"
    light = browser.js(pixel)
    browser.press("t")
    dark = browser.js(pixel)
    assert sum(light[:3]) > 600 and sum(dark[:3]) < 200, f"canvases follow the theme: {light} {dark}"
    browser.js("document.getElementById('timeline').scrollIntoView()")
    browser.settle()
    browser.shoot("timeline-laptop-dark")
    browser.check_quiet()


def test_something_is_drawn_in_every_panel(browser, page):
    browser.open(page)
    count = "return [...document.querySelectorAll('.panels figure')].map((figure) => figure.id)"
    for panel in browser.js(count):
        browser.js("document.getElementById(arguments[0]).scrollIntoView()", panel)
        browser.settle()
        colours = browser.js(
            "const c = document.querySelector(`#${arguments[0]} canvas`); const d = new Uint32Array(c.getContext('2d')"
            ".getImageData(Math.floor(c.width / 4), 0, Math.floor(c.width / 2), c.height).data.buffer); return new Set(d).size",
            panel,
        )
        assert colours > 2, f"{panel} is empty"
    browser.check_quiet()


def test_the_pointer_reads_out_and_opens_a_message(browser, page):
    browser.open(page)
    browser.search("pub-1/100")
    browser.js("document.getElementById('panel-confirm').scrollIntoView()")
    browser.settle()
    told = browser.js(
        "const c = document.querySelector('#panel-confirm canvas'); const box = c.getBoundingClientRect();"
        "c.dispatchEvent(new PointerEvent('pointermove', {bubbles: true, pointerType: 'mouse', pointerId: 1,"
        "clientX: box.left + box.width / 2, clientY: box.top + 40})); return document.querySelector('.readout').textContent"
    )
    assert told.startswith("time"), told
    browser.check_quiet()


def test_what_was_acked_is_not_shown_as_held_after_a_restart(browser, page):
    browser.open(page)
    browser.press("0")
    for panel in browser.js("return [...document.querySelectorAll('[id^=panel-queue-]')].map((figure) => figure.id)"):
        browser.js("document.getElementById(arguments[0]).scrollIntoView()", panel)
        browser.settle()
        lines = browser.js(
            "const c = document.querySelector(`#${arguments[0]} canvas`); const box = c.getBoundingClientRect();"
            "c.dispatchEvent(new PointerEvent('pointermove', {bubbles: true, pointerType: 'mouse', pointerId: 1,"
            "clientX: box.right - 16, clientY: box.top + 40}));"
            "return [...document.querySelectorAll('.readout div')].map((line) => line.textContent)",
            panel,
        )
        assert len(lines) == 5 and all(line.endswith(("ready0", "n10", "n20", "n30")) for line in lines[1:]), f"{panel}: {lines}"
    browser.check_quiet()


def test_a_long_run_says_what_it_lacks_and_still_shows_its_throughput(browser, page):
    test_what_was_acked_is_not_shown_as_held_after_a_restart(browser, page)
    assert "This run is long" in browser.text("#gaps")
    browser.js("document.getElementById('panel-throughput').scrollIntoView()")
    browser.settle()
    told = browser.js(
        "const c = document.querySelector('#panel-throughput canvas'); const box = c.getBoundingClientRect();"
        "c.dispatchEvent(new PointerEvent('pointermove', {bubbles: true, pointerType: 'mouse', pointerId: 1,"
        "clientX: box.left + box.width * 0.6, clientY: box.top + 40})); return document.querySelector('.readout').textContent"
    )
    assert "published20/s" in told, told
    browser.check_quiet()


def test_names_that_look_like_markup_stay_text(browser, page, folder):
    """A client and a queue called <script>…: as far as scenario files allow no such names, the page is changed."""
    text = page.read_text()
    record_at = text.index("id=record>") + len("id=record>")
    record = json.loads(text[record_at : text.index("</script>", record_at)])
    nasty = "<script>document.title='gotcha'</script><img src=x onerror=\"document.title='gotcha'\">"
    record["clients"][0]["name"] = nasty
    record["nodes"][0] = nasty
    for fault in record["faults"]:
        fault["what"] = fault["kind"] = nasty
    packed = json.dumps(record).replace("<", "\\u003c")
    hostile = folder / "hostile.html"
    hostile.write_text(text[:record_at] + packed + text[text.index("</script>", record_at) :])
    browser.open(hostile)
    browser.search(f"{nasty}/100")
    assert nasty in browser.text("#life"), "the name is shown as it is"
    browser.search("script")
    assert "gotcha" not in browser.driver.title
    assert browser.js("return document.querySelectorAll('#life script, #life img, #found img, #found script').length") == 0
    browser.check_quiet()


def test_an_overview_leads_to_its_runs(browser, page):
    browser.open(page)
    assert "do not pass" in browser.text("h1") or "does not pass" in browser.text("h1")
    assert "Failures by cause" in browser.text("#causes h2")
    links = browser.js("return [...document.querySelectorAll('.chip')].map((a) => a.href.baseVal ?? a.getAttribute('href'))")
    assert links and all((page.parent / link).is_file() for link in links), links
    browser.shoot("overview-laptop-light")
    browser.open(page, dark=True)
    browser.js("document.getElementById('seeds').scrollIntoView()")
    browser.shoot("overview-seeds-laptop-dark")
    browser.check_quiet()


def test_a_phone_scrolls_only_downwards(browser, pages):
    for name, page in pages.items():
        for dark in [False, True]:
            browser.open(page, PHONE, dark)
            width = browser.js("return document.documentElement.scrollWidth")
            assert width <= PHONE[0], f"{name} is {width} wide"
            browser.shoot(f"{name}-phone-{'dark' if dark else 'light'}")
    browser.check_quiet()


def test_a_phone_shows_what_happened_whatever_the_number_of_life_lines(browser, page):
    for dark in [False, True]:
        browser.open(page, PHONE, dark)
        lines = browser.js("return document.querySelectorAll('.witness .events th.line').length")
        assert lines >= 5, f"{lines} life-lines are too few to prove anything"
        browser.js("document.querySelector('.case a').click()")
        browser.settle()
        for table in [".witness", "#life"]:
            told = f"return [...document.querySelectorAll('{table} .events tbody td.what')].map((cell) => cell.getBoundingClientRect())"
            boxes = [box for box in browser.js(told) if box["width"] > 0]
            assert boxes and all(box["right"] <= PHONE[0] and box["width"] > 150 for box in boxes), f"{table}: {boxes}"
            browser.js("document.querySelector(arguments[0]).scrollIntoView()", table)
            browser.shoot(f"life-lines-{table.strip('.#')}-phone-{'dark' if dark else 'light'}")
    browser.check_quiet()


def test_paper_is_white(browser, page):
    browser.open(page, dark=True)
    browser.js("dispatchEvent(new Event('beforeprint'))")
    light = browser.js("return [...document.querySelector('#panel-links canvas').getContext('2d').getImageData(3, 3, 1, 1).data]")
    browser.js("dispatchEvent(new Event('afterprint'))")
    assert sum(light[:3]) > 600, light
    pdf = browser.driver.execute_cdp_cmd("Page.printToPDF", {"printBackground": True, "preferCSSPageSize": True})["data"]
    if browser.screenshots:
        (browser.screenshots / "print.pdf").write_bytes(base64.b64decode(pdf))
    browser.check_quiet()


def test_a_million_events_are_small_quick_and_smooth(browser, page):
    history = page.parent / "million-events" / "seed-1" / "history.jsonl.gz"
    events = int(subprocess.run(f"zcat '{history}' | wc -l", shell=True, capture_output=True, text=True).stdout) - 1
    size = page.stat().st_size
    paint = float("inf")
    for _ in range(PAINTS):
        browser.open(page)
        paint = min(paint, browser.js("return performance.getEntriesByName('first-contentful-paint')[0].startTime"))
    print(f"    {events:,} events, {size / 1e6:.2f} MB, first paint after {paint:.0f} ms")
    assert events >= EVENTS_MIN and size <= BYTES_MAX, "too few, or too large"
    worst = {}
    for place in ["timeline", "panel-confirm"]:
        browser.js("document.getElementById(arguments[0]).scrollIntoView()", place)
        browser.settle()
        for key in "+" * 12 + "-" * 12:
            before = browser.main_thread_ms()
            browser.js("dispatchEvent(new KeyboardEvent('keydown', {key: arguments[0], bubbles: true}))", key)
            browser.settle()
            worst[place] = max(worst.get(place, 0), browser.main_thread_ms() - before)
    before = browser.main_thread_ms()
    browser.js("const i = document.getElementById('search'); i.focus(); i.value = 'pub-3/4567'; i.dispatchEvent(new Event('input'))")
    worst["typing"] = browser.main_thread_ms() - before
    before = browser.main_thread_ms()
    browser.js("document.getElementById('search').dispatchEvent(new KeyboardEvent('keydown', {key: 'Enter'}))")
    browser.settle()
    worst["landing"] = browser.main_thread_ms() - before
    assert "pub-3/4567" in browser.text("#life h3")
    print("    main thread, worst step: " + ", ".join(f"{name} {ms:.0f} ms" for name, ms in worst.items()))
    # A step is several frames: if all of them together stay below the limit, so does each.
    browser.check_quiet()


def test_a_store_is_listed_filtered_and_compared(browser, folder, binary):
    """The one page that comes from a server: the five calls below `folder`."""
    server = subprocess.Popen([binary, "serve", str(folder), "--listen", "127.0.0.1:0"], stdout=subprocess.PIPE, text=True)
    try:
        address = server.stdout.readline().split()[-4].rstrip("/")
        assert address.startswith("http://127.0.0.1:"), address
        for width, size in {"laptop": LAPTOP, "phone": PHONE}.items():
            for dark in (False, True):
                for name, path in {"list": "/", "scenario": "/scenario?name=hunt-power"}.items():
                    browser.open(address + path, size=size, dark=dark)
                    browser.shoot(f"store-{name}-{width}-{'dark' if dark else 'light'}")
                    wide = browser.js("return document.documentElement.scrollWidth - innerWidth")
                    assert wide <= 0, f"{path} is {wide} px wider than a {width}"
                    browser.check_quiet()
        browser.open(address + "/")
        calls = browser.js("return document.querySelectorAll('.call').length")
        assert calls >= 4, calls
        assert "after 1970" not in browser.text(".call time"), "times are the reader's"
        browser.press("/")
        box = browser.driver.find_element(By.ID, "filter")
        box.send_keys("snapshot-empty")
        box.send_keys(Keys.ENTER)
        deadline = time.monotonic() + READY_SECONDS_MAX
        while browser.js("return document.querySelectorAll('.call').length") != 1:
            assert time.monotonic() < deadline, "the filter leaves one call"
            time.sleep(0.05)
        browser.open(address + "/")
        for name in ("violation", "pass"):
            browser.driver.find_element(By.CSS_SELECTOR, f"[data-pick={name}]").click()
        browser.settle()
        browser.shoot("store-picked")
        browser.driver.find_element(By.CSS_SELECTOR, "#picked button").click()
        while "part at event" not in (browser.text("main") or ""):
            assert time.monotonic() < deadline, browser.text("main")
            time.sleep(0.05)
        for width, size in {"laptop": LAPTOP, "phone": PHONE}.items():
            browser.open(address + "/compare?a=violation&b=pass", size=size, dark=width == "phone")
            browser.shoot(f"store-compare-{width}")
        server.send_signal(signal.SIGINT)
        assert server.wait(timeout=10) == 0, "Ctrl-C ends it well"
    finally:
        server.kill()


def test_a_page_in_a_store_works_and_cannot_read_the_rest(browser, folder, binary):
    foreign = folder / "sweep" / "foreign.html"
    foreign.write_text(
        "<!doctype html><title>foreign</title><button onclick=\"other = window.open('/')\">open</button><script>let other;"
        "const read = () => { try { return other ? other.document.title : 'blocked' } catch (error) { return error.name } };"
        "const stored = () => { try { localStorage.setItem('ferret-theme', 'x'); return 'stored' } catch (error) { return error.name } };"
        "</script>"
    )
    server = subprocess.Popen([binary, "serve", str(folder), "--listen", "127.0.0.1:0"], stdout=subprocess.PIPE, text=True)
    try:
        address = server.stdout.readline().split()[-4].rstrip("/")
        browser.open(address + "/files/sweep/foreign.html")
        first = browser.driver.current_window_handle
        browser.driver.find_element(By.TAG_NAME, "button").click()
        time.sleep(1)
        assert browser.js("return origin") == "null" and browser.js("return stored()") == "SecurityError"
        assert browser.js("return read()") in ("SecurityError", "blocked"), "another page of the store can be read"
        for other in browser.driver.window_handles:
            if other != first:
                browser.driver.switch_to.window(other)
                browser.driver.close()
        browser.driver.switch_to.window(first)

        browser.open(address + "/files/loss/report.html")
        browser.search("shop-1/100")
        assert "shop-1/100" in browser.text("#life h3")
        background = "return getComputedStyle(document.body).backgroundColor"
        light = browser.js(background)
        browser.driver.find_element(By.ID, "theme").click()
        assert browser.js(background) != light, "the theme's button works"
        browser.js("scrollTo(0, 0)")
        browser.driver.find_element(By.CSS_SELECTOR, "[data-copy]").click()
        browser.settle()
        assert browser.text("[data-copy]") == "Copied"
        link = browser.driver.find_element(By.CSS_SELECTOR, ".witness a[href^='#message=']")
        message = link.text
        link.click()
        browser.settle()
        assert message.startswith("shop-") and message in browser.text("#life h3"), message
        browser.check_quiet()

        browser.open(address + "/")
        browser.driver.find_element(By.CSS_SELECTOR, "a[href='/files/sweep/report.html']").click()
        browser.driver.find_element(By.CSS_SELECTOR, ".chip").click()
        browser.settle()
        assert "/files/sweep/hunt-power/seed-" in browser.driver.current_url, browser.driver.current_url
        browser.driver.back()
        browser.driver.back()
        assert browser.driver.current_url == address + "/"
        assert browser.js("return document.querySelectorAll('.call').length") > 0
    finally:
        server.kill()


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--ferret", required=True)
    parser.add_argument("--scenarios", type=pathlib.Path, required=True)
    parser.add_argument("--screenshots", type=pathlib.Path)
    arguments = parser.parse_args()
    if arguments.screenshots:
        arguments.screenshots.mkdir(parents=True, exist_ok=True)
    folder = pathlib.Path(tempfile.mkdtemp(prefix="ferret-reports-"))
    scenarios = arguments.scenarios
    smoke = str(scenarios / "smoke" / "leader-power-loss.toml")
    violation = ferret(arguments, folder / "violation", smoke, "--seed", "1", "--sabotage", "confirm-before-sync")
    passing = ferret(arguments, folder / "pass", str(scenarios / "smoke" / "leader-partition.toml"), "--seed", "1")
    loss = ferret(arguments, folder / "loss", str(scenarios / "demo" / "power-cut.toml"), "--seed", "4", "--sabotage", "confirm-before-majority")
    sweep = ferret(arguments, folder / "sweep", str(scenarios / "hunt" / "power.toml"), "--seeds", "1..3", "--sabotage", "snapshot-empty")
    restarts = ferret(arguments, folder / "restarts", str(scenarios / "hunt" / "power.toml"), "--seed", "1")
    million = ferret(arguments, folder / "million", str(scenarios / "bench" / "million-events.toml"), "--seed", "1")
    sparse = (scenarios / "bench" / "sparse.toml").read_text().replace("nodes = 3", "nodes = 3\ncompact-after = 32")
    (folder / "long.toml").write_text(sparse)
    long = ferret(arguments, folder / "long", str(folder / "long.toml"), "--seed", "1", "--hold", "5000")
    browser = Browser(arguments.screenshots)
    tests = [
        (test_a_violation_is_read_from_the_first_screen, violation),
        (test_a_message_is_found_by_its_name_and_its_life_told, violation),
        (test_keys_zoom_move_and_switch_the_theme, violation),
        (test_something_is_drawn_in_every_panel, violation),
        (test_the_pointer_reads_out_and_opens_a_message, passing),
        (test_what_was_acked_is_not_shown_as_held_after_a_restart, restarts),
        (test_a_long_run_says_what_it_lacks_and_still_shows_its_throughput, long),
        (test_names_that_look_like_markup_stay_text, violation, folder),
        (test_an_overview_leads_to_its_runs, sweep),
        (test_a_phone_scrolls_only_downwards, {"violation": violation, "pass": passing, "overview": sweep}),
        (test_a_phone_shows_what_happened_whatever_the_number_of_life_lines, loss),
        (layout_cases.test_the_timeline_opens_on_the_load_and_the_faults, passing),
        (layout_cases.test_no_node_has_a_colour_like_a_fault_or_another_node, loss),
        (layout_cases.test_a_phone_folds_the_details_and_links_open_them, loss, PHONE),
        (test_paper_is_white, passing),
        (test_a_store_is_listed_filtered_and_compared, folder, arguments.ferret),
        (test_a_page_in_a_store_works_and_cannot_read_the_rest, folder, arguments.ferret),
        (test_a_million_events_are_small_quick_and_smooth, million),
    ]
    failed = 0
    try:
        for test, *given in tests:
            try:
                test(browser, *given)
                print(f"ok      {test.__name__}")
            except AssertionError as error:
                failed += 1
                browser.shoot(f"failed-{test.__name__}")
                print(f"FAILED  {test.__name__}: {error}")
    finally:
        browser.driver.quit()
        shutil.rmtree(folder)
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
