"""Uses the pages about many runs in a headless Chromium: sweeps, a gate, and the pages of `ferret serve`."""

import argparse
import itertools
import json
import re
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from application_test import click, is_in_sight
from report_test import LAPTOP, PHONE, Browser

LONG_SEED = 10**19
SCREENS_MAX = 3
CLUSTER = "version = 1\nrun.duration = '1s'\ncluster.nodes = 1\nqueues = [{ name = 'q' }]\n"
CLIENTS = "publishers = [{ name = 'p', queue = 'q', rate = 5 }]\nconsumers = [{ name = 'c', queue = 'q' }]\n"
NEVER_HAPPENS = "expect.sometimes = ['lock-overlap']\n"
PUBLISHER = """
import os, pika
with pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])) as connection:
    channel = connection.channel()
    channel.queue_declare("q", durable=True, arguments={"x-queue-type": "quorum"})
    channel.confirm_delivery()
    channel.basic_publish("", "q", b"order", pika.BasicProperties(delivery_mode=2))
"""


@dataclass
class Store:
    folder: Path
    url: str

    def report(self, name: str) -> Path:
        return self.folder / name / "report.html"


def make_results(ferret: str, folder: Path) -> None:
    def run(out: str, command: str, *arguments: str) -> None:
        words = [ferret, command, "--out", out, *arguments]
        done = subprocess.run(words, cwd=folder, capture_output=True, text=True, check=False)
        assert (folder / out / "report.html").exists(), done.stdout + done.stderr

    (folder / "s").mkdir()
    for number in range(100):
        expectation = NEVER_HAPPENS if number >= 80 else ""
        (folder / f"s/{number}.toml").write_text(f"name = 'orders-{number}'\n{CLUSTER}{CLIENTS}{expectation}")
    command = json.dumps([sys.executable, "-c", PUBLISHER])
    (folder / "app.toml").write_text(f"name = 'app'\n{CLUSTER}[[processes]]\nname = 'app'\ncommand = {command}\n")
    (folder / "gate.toml").write_text(
        f"version = 1\nname = 'main'\nscenarios = ['s/0.toml']\n{NEVER_HAPPENS}[[explore]]\nscenarios = ['app.toml']\n"
    )
    run("seeds", "run", "s/0.toml", "s/99.toml", "--seeds", "1..25")
    run("long-seeds", "run", "s/99.toml", "--seeds", f"{LONG_SEED}..{LONG_SEED + 19}")
    run("scenarios", "run", "s", "--seeds", "1..1", "--keep", "minimal")
    run("gate", "gate")
    run("ci/job/7/live", "live", "s/0.toml", "--", "false", "--password", "hunter22")
    run("passing", "run", "s/0.toml", "--seed", "1")


def colour(browser: Browser, selector: str) -> str:
    return browser.js("return getComputedStyle(document.querySelector(arguments[0])).color", selector)


def test_pages_are_short_and_no_wider_than_the_screen(browser: Browser, store: Store) -> None:
    pages = {name: store.report(name) for name in ["seeds", "long-seeds", "scenarios", "gate"]} | {"list": store.url}
    for (name, page), size in itertools.product(pages.items(), [LAPTOP, PHONE]):
        browser.open(page, size=size, dark=size == PHONE)
        browser.shoot(f"many-{name}-{size[0]}")
        assert browser.js("return document.body.scrollHeight") <= SCREENS_MAX * size[1], (name, size)
        browser.js("for (const it of document.querySelectorAll('details')) it.open = true")
        assert browser.js("return document.documentElement.scrollWidth") <= size[0], (name, size)
        browser.check_quiet()


def test_seeds_are_legible_with_failures_first_and_lead_to_their_runs(browser: Browser, store: Store) -> None:
    browser.open(store.report("long-seeds"), size=PHONE)
    failed, passed, *_ = browser.js(
        """return [...document.querySelectorAll(".seed-grid a")].map((it) => ({
          seed: it.textContent, icon: it.firstChild.innerHTML, height: it.offsetHeight,
          font: parseFloat(getComputedStyle(it).fontSize), fits: it.scrollWidth <= it.clientWidth }))"""
    )
    assert failed["seed"] == str(LONG_SEED + 19) and failed["icon"] != passed["icon"], (failed, passed)
    assert failed["height"] >= 32 and failed["font"] >= 14 and failed["fits"], failed
    click(browser, ".seed-grid summary")
    click(browser, ".seed-grid details a:last-child")
    assert browser.driver.current_url.endswith(f"seed-{LONG_SEED + 18}/report.html")


def test_a_gate_shows_its_checks_and_its_matrix(browser: Browser, store: Store) -> None:
    browser.open(store.report("gate"), size=PHONE)
    assert "app-command is violated" in browser.text("h1") and is_in_sight(browser, "#policy .bad h3")
    click(browser, "#explorations .matrix a")
    assert "app.explore.0" in browser.driver.title, browser.driver.title


def test_the_list_shows_live_commands_and_counts_vacuous_as_failed(browser: Browser, store: Store) -> None:
    browser.open(store.url)
    click(browser, "a[href='/?verdict=failed']")
    assert "5 invocations of 6" in browser.text("h1"), browser.text("h1")
    live = browser.text(".call:has([data-pick^=ci]) .live")
    assert re.match(r"Live on Warren .* ferret live s/0.toml -- false", live), live
    assert "hunter22" not in browser.driver.page_source
    vacuous = ".call:has([data-pick=seeds]) .badge"
    assert browser.text(vacuous) == "Vacuous" and colour(browser, vacuous) == colour(browser, ".call .failed")


def test_a_checkbox_has_a_label_that_selects_it(browser: Browser, store: Store) -> None:
    for path in ["", "scenario?name=orders-0"]:
        browser.open(store.url + path, size=PHONE)
        script = "return [...document.querySelectorAll('[type=checkbox]')].map((it) => it.labels[0].innerText)"
        labels = browser.js(script)
        assert {label.strip() for label in labels} == {"Compare"}, labels
        click(browser, "label.pick")
        assert is_in_sight(browser, "#picked")


def run_tests(store: Store, screenshots: Path | None) -> None:
    browser = Browser(screenshots)
    try:
        for name, test in globals().items():
            if name.startswith("test_"):
                test(browser, store)
                print(f"ok      {name}")
    finally:
        browser.driver.quit()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ferret", type=Path, required=True)
    parser.add_argument("--screenshots", type=Path, help="an existing folder for pictures of the pages")
    arguments = parser.parse_args()
    ferret = str(arguments.ferret.resolve())
    with tempfile.TemporaryDirectory(prefix="ferret-reports-") as folder:
        make_results(ferret, Path(folder))
        command = [ferret, "serve", folder, "--listen", "127.0.0.1:0"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
            try:
                url = re.search(r"http://\S+", server.stdout.readline())[0]
                run_tests(Store(Path(folder), url), arguments.screenshots)
            finally:
                server.terminate()


if __name__ == "__main__":
    main()
