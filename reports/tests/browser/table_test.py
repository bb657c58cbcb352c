"""Follows each red cell of a gate's table in a headless Chromium, from files and under `ferret serve`.

Needs RabbitMQ in RABBITMQ_HOME, unless `--gate` names the output folder of a gate with a table.
"""

import argparse
import itertools
import json
import re
import subprocess
import tempfile
from pathlib import Path

from application_test import click, is_in_sight
from report_test import PHONE, Browser

DESKTOP = (1280, 800)
POLICY = """version = 1
name = "production"
scenarios = ["builtin:rabbitmq/failures"]
filter = "name(kill) | name(power-loss)"
seeds = "1..1"
cluster.definitions = "definitions.json"
"""
QUEUES = {
    "mail": {"x-queue-type": "classic"},
    "sessions": {"x-queue-type": "classic", "x-message-ttl": 60000},
    "orders": {"x-queue-type": "quorum"},
}
RED_CELLS = "#queues td.bad a"


def make_gate(ferret: str, folder: Path) -> Path:
    queues = [{"name": name, "vhost": "/", "durable": True, "arguments": it} for name, it in QUEUES.items()]
    (folder / "definitions.json").write_text(json.dumps({"queues": queues}))
    (folder / "gate.toml").write_text(POLICY)
    done = subprocess.run([ferret, "gate", "--out", "gate"], cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 100, done.stdout + done.stderr
    return folder / "gate"


def open_gate(browser: Browser, page: Path | str, size: tuple[int, int]) -> None:
    browser.open(page, size=size)
    browser.js("for (const it of document.querySelectorAll('#queues > details')) it.open = true")
    assert browser.js("return document.documentElement.scrollWidth") <= size[0], size


def lost_by_queue(browser: Browser) -> dict[str, int]:
    """Reads the row `lost` of a run's table of fates."""
    text = browser.js(
        "return [...document.querySelectorAll('#ledger tbody tr')]"
        ".find((it) => it.cells[0].textContent.trim() == 'lost').cells[2].textContent"
    )
    return {queue: int(copies) for queue, copies in (part.split(": ") for part in text.split(", "))}


def follow_cell(browser: Browser, index: int) -> None:
    shown = browser.js(
        "const it = document.querySelectorAll(arguments[0])[arguments[1]]; it.id = 'followed'; return it.innerText",
        RED_CELLS,
        index,
    )
    lost = int(re.search(r"lost\s*(\d+)", shown)[1])
    click(browser, "#followed")

    assert browser.text("h1 .badge") == "Fails the gate", browser.text("h1")
    reason = browser.text(":target")
    assert f"loses {lost} confirmed message" in reason and is_in_sight(browser, ":target"), (shown, reason)

    # The table of fates counts a loss under the queue that lacks the message. A cell has the larger loss of the row's
    # own queues and of their copies.
    in_run = lost_by_queue(browser)
    names = browser.js("return [...document.querySelectorAll(':target code')].map((it) => it.textContent)")
    renamed = re.search(r"Its name in this run is (\S+)\.", reason)
    names = set(names[1:] if renamed else names)
    of_copies = sum(in_run.get(name, 0) for name in names if ".copy" in name)
    of_own = sum(in_run.get(name, 0) for name in names if ".copy" not in name)
    assert lost == max(of_own, of_copies), (reason, in_run)

    click(browser, ".hero .why a")
    assert browser.text("#queues h2"), browser.driver.current_url


def follow_all(browser: Browser, pages: list[Path | str]) -> None:
    for page, size in itertools.product(pages, [DESKTOP, PHONE]):
        browser.open(page, size=size)
        browser.shoot(f"table-{size[0]}")
        browser.check_quiet()

        cells = browser.js("return document.querySelectorAll(arguments[0]).length", RED_CELLS)
        assert cells > 0
        for index in range(cells):
            open_gate(browser, page, size)
            follow_cell(browser, index)
        print(f"ok      {cells} red cells at {size[0]} pixels in {page}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ferret", type=Path, required=True)
    parser.add_argument("--gate", type=Path, help="the output folder of a gate whose red cells have lost messages")
    parser.add_argument("--screenshots", type=Path, help="an existing folder for pictures of the pages")
    arguments = parser.parse_args()
    ferret = str(arguments.ferret.resolve())

    with tempfile.TemporaryDirectory(prefix="ferret-reports-") as folder:
        gate = arguments.gate.resolve() if arguments.gate else make_gate(ferret, Path(folder))
        command = [ferret, "serve", str(gate), "--listen", "127.0.0.1:0"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
            browser = Browser(arguments.screenshots)
            try:
                browser.open(re.search(r"http://\S+", server.stdout.readline())[0])
                served = browser.js("return document.querySelector('.call a[href$=\"report.html\"]').href")
                follow_all(browser, [gate / "report.html", served])
            finally:
                browser.driver.quit()
                server.terminate()


if __name__ == "__main__":
    main()
