"""Uses the reports of an application's run and of its exploration in a headless Chromium. The application is shop/."""

import argparse
import itertools
import json
import os
import re
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from report_test import LAPTOP, PHONE, VISIBLE_DIAGRAMS, Browser
from selenium.webdriver import ActionChains
from selenium.webdriver.common.by import By

SCENARIO = Path(__file__).parent / "shop" / "shop.toml"
DEPTH_SCRIPT = Path(__file__).parents[2] / "src" / "html" / "page" / "depth.js"
EXIT_VIOLATED = 100


@dataclass
class Reports:
    ferret: str
    run: Path
    exploration: Path
    builtin: Path


def failed_report(ferret: str, out: Path, *command: str) -> Path:
    # The application needs this environment's Python, which has pika.
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    arguments = [ferret, *command, SCENARIO, "--out", out]
    done = subprocess.run(arguments, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == EXIT_VIOLATED, done.stdout + done.stderr
    return out / "report.html"


def builtin_report(ferret: str, out: Path) -> Path:
    subprocess.run([ferret, "live", Path(__file__).with_name("backlog.toml"), "--out", out], check=True)
    return out / "report.html"


def click(browser: Browser, selector: str) -> None:
    target = browser.driver.find_element(By.CSS_SELECTOR, selector)
    browser.js("arguments[0].scrollIntoView({ block: 'center' })", target)
    target.click()
    browser.settle()


def is_in_sight(browser: Browser, selector: str) -> bool:
    return browser.js(
        "const it = document.querySelector(arguments[0]), box = it.getBoundingClientRect();"
        "return it.checkVisibility() && box.top >= 0 && box.bottom <= innerHeight",
        selector,
    )


def test_the_first_screen_explains_the_failure(browser: Browser, reports: Reports) -> None:
    browser.open(reports.run)
    assert is_in_sight(browser, "#diagnosis")
    text = browser.text("header") + browser.text("#diagnosis")
    for part in ["order-3 was never billed", "Failure point", "<img src=x", "acked order-3", "ferret live"]:
        assert text.count(part) == 1, f"{part}: {text}"
    assert "after the ack" in browser.text(".incident"), text
    assert browser.js("return document.images.length") == 0


def test_a_message_id_leads_to_its_events(browser: Browser, reports: Reports) -> None:
    browser.open(reports.run)
    click(browser, "#checks .output a")
    assert is_in_sight(browser, ".message .events") and "acked order-3" in browser.text(".message")
    click(browser, ".message .caption a")
    assert "orders/3" in browser.text("#life h3")


def test_the_timeline_opens_on_the_load_and_the_fault(browser: Browser, reports: Reports) -> None:
    browser.open(reports.run)
    begin, end = (float(seconds) * 1e9 for seconds in re.findall(r"[\d.]+", browser.text("#span"))[:2])
    run = browser.js("return JSON.parse(document.getElementById('record').textContent)")
    assert begin < run["faults"][0]["from"] < end < run["phases"][2], (begin, end, run)


def test_a_live_run_has_leaders_and_depths_and_names_their_source(browser: Browser, reports: Reports) -> None:
    for page in [reports.run, reports.builtin]:
        browser.open(page, fragment="#timeline")
        assert json.loads(browser.text("#record"))["leaders"][0][:2] == ["orders", "n1"]
        assert "Leaders are sampled" in browser.text("#panel-cluster")
        assert "not read from the broker" in browser.text("#panel-queue-1")
    browser.shoot("live-timeline")
    readout = """const canvas = document.querySelector(`#${arguments[0]} canvas`), box = canvas.getBoundingClientRect();
        const place = { clientX: box.right - 12, clientY: box.top + 28 };
        canvas.dispatchEvent(new PointerEvent("pointermove", { ...place, bubbles: true, pointerType: "mouse" }));
        return document.querySelector(".readout").textContent;"""
    assert "last reported leader: n1" in browser.js(readout, "panel-cluster")
    assert re.search("ready[1-9]", browser.js(readout, "panel-queue-1"))


def test_the_charts_of_the_broker_are_folded_only_for_an_application(browser: Browser, reports: Reports) -> None:
    is_shown = "return document.getElementById(arguments[0]).checkVisibility()"
    browser.open(reports.builtin)
    assert browser.js(is_shown, "panel-confirm")
    browser.open(reports.run)
    assert browser.js(is_shown, "panel-processes") and not browser.js(is_shown, "panel-confirm")
    click(browser, "#panels > .fold > summary")
    assert browser.js(is_shown, "panel-confirm")


def test_the_depth_counts_only_what_the_traffic_shows(browser: Browser, _: Reports) -> None:
    # Message 1 is redelivered, 2 is acked automatically, and 3 is dead-lettered without a delivery.
    publishes = {"rows": 3, "at": [0, 0, 0], "queue": [0, 0, 0]}
    receipts = {"rows": 4, "at": [2, 4, 6, 7], "publish": [1, 1, 2, 3], "queue": [0, 0, 0, 1], "channel": [0] * 4}
    tables = {"publishes": publishes, "receipts": receipts | {"how": [0, 1, 0, 0], "settled": [0, 1, 0, 0]}}
    layout = {"queues": ["orders", "dead"], "channels": [[0, 0]]}
    index = {"outcomeAt": [1, 1, 1], "settledAt": [3, 5, 9, 9]}
    script = DEPTH_SCRIPT.read_text() + "return estimateDepths(1, ...arguments, () => true)"
    orders, dead = browser.js(script, layout, tables, index)
    assert orders["at"] == [0, 1, 2, 3, 4, 5, 6]
    assert orders["depth"] == [0, 2, 1, 2, 1, 1, 0]
    assert orders["held"] == [[0, 0, 1, 0, 1, 0, 0]]
    assert (orders["undelivered"][-1], dead["depth"], dead["indirect"]) == (1, [0], 1)


def test_a_finding_shows_the_life_of_its_message_once(browser: Browser, reports: Reports) -> None:
    # A finding names a message in a sentence and has no diagram.
    page = reports.run.read_text().replace('<p class="case">', '<p class="case">See orders/3. ', 1)
    finding = reports.run.with_name("finding.html")
    finding.write_text(re.sub('<table class="events">.*?</table>', "", page, count=1))
    browser.open(finding)
    assert "publishes orders/3" in browser.text("#diagnosis .events") and browser.js(VISIBLE_DIAGRAMS) == 1


def test_each_process_has_one_lane_and_a_mark_opens_the_log(browser: Browser, reports: Reports) -> None:
    browser.open(reports.run, size=PHONE)
    assert not browser.js("return document.getElementById('log').open")
    browser.press("0")
    canvas = browser.driver.find_element(By.CSS_SELECTOR, "#panel-processes canvas")
    readouts = browser.js(
        """const canvas = arguments[0], found = [];
        canvas.scrollIntoView({ block: "center" });
        const box = canvas.getBoundingClientRect();
        for (let y = 10; y < box.height; y += 14) for (let x = 0; x < box.width; x += 3) {
          const place = { clientX: box.left + x, clientY: box.top + y };
          canvas.dispatchEvent(new PointerEvent("pointermove", { ...place, bubbles: true, pointerType: "mouse" }));
          const text = document.querySelector(".readout:not([hidden])")?.textContent ?? "";
          found.push([Math.round(x - box.width / 2), Math.round(y - box.height / 2), text]);
        }
        return found;""",
        canvas,
    )
    texts = "\n".join(text for _, _, text in readouts)
    lanes = [name for name, _ in itertools.groupby(re.findall(r"(database|orders|billing)running", texts))]
    assert lanes == ["database", "orders", "billing"], lanes
    assert "exited with status 0" in texts and browser.js("return document.images.length") == 0
    x, y, _ = [readout for readout in readouts if "billed order-4" in readout[2]][1]
    ActionChains(browser.driver).move_to_element_with_offset(canvas, x, y).click().perform()
    browser.settle()
    assert "billed order-" in browser.text(":target") and is_in_sight(browser, ":target samp")


def test_no_page_is_wider_than_its_screen(browser: Browser, reports: Reports) -> None:
    for page, size, dark in itertools.product([reports.run, reports.exploration], [LAPTOP, PHONE], [False, True]):
        browser.open(page, size=size, dark=dark)
        browser.shoot(f"application-{page.parent.name}-{size[0]}-{'dark' if dark else 'light'}")
        browser.js("for (const it of document.querySelectorAll('details')) it.open = true")
        assert browser.js("return document.documentElement.scrollWidth") <= size[0], (page, size)
        browser.check_quiet()


def test_a_served_exploration_leads_to_its_runs(browser: Browser, reports: Reports) -> None:
    command = [reports.ferret, "serve", reports.exploration.parent.parent, "--listen", "127.0.0.1:0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            browser.open(re.search(r"http://\S+", server.stdout.readline())[0])
            assert "cannot be relied on" not in browser.text("main")
            click(browser, "a[href='/files/exploration/report.html']")
            page = browser.driver.current_url
            assert is_in_sight(browser, "#causes .replay")
            for link, text in {"#causes .seeds a": "Ack only after the work", "#matrix a.bad": "Violated"}.items():
                click(browser, link)
                assert text in browser.text("header") + browser.text("#diagnosis")
                browser.open(page)
        finally:
            server.terminate()


def run_tests(reports: Reports, screenshots: Path | None) -> None:
    browser = Browser(screenshots)
    try:
        for name, test in globals().items():
            if name.startswith("test_"):
                test(browser, reports)
                browser.check_quiet()
                print(f"ok      {name}")
    finally:
        browser.driver.quit()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ferret", required=True)
    parser.add_argument("--screenshots", type=Path, help="an existing folder for pictures of the pages")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="ferret-reports-") as folder:
        run = failed_report(arguments.ferret, Path(folder, "run"), "live")
        exploration = failed_report(arguments.ferret, Path(folder, "exploration"), "explore", "--live")
        builtin = builtin_report(arguments.ferret, Path(folder, "builtin"))
        run_tests(Reports(arguments.ferret, run, exploration, builtin), arguments.screenshots)


if __name__ == "__main__":
    main()
