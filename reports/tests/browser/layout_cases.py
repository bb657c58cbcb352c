"""Tests of a run's opening view, its colours and its folded sections. report_test.py runs them."""

from __future__ import annotations

import itertools
import json
import math
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from report_test import Browser


def test_the_timeline_opens_on_the_load_and_the_faults(browser: Browser, page: Path) -> None:
    browser.open(page)
    run, span = json.loads(browser.text("#record")), browser.text("#span").split()
    last = max(run["phases"][0], *(fault["to"] for fault in run["faults"]))
    assert float(span[0]) == 0 and last <= float(span[3]) * 1e9 <= last * 1.06 < run["end"], (span, run["phases"])


def test_no_node_has_a_colour_like_a_fault_or_another_node(browser: Browser, page: Path) -> None:
    """Distances are in Oklab, where 0.02 is just noticeable."""
    browser.open(page)
    script = "document.body.style.color = `oklab(from var(--${arguments[0]}) l a b)`; return getComputedStyle(document.body).color"
    count = int(page.read_text().split("const NODE_COLOURS = ")[1].split(";")[0])
    for theme in ["light", "dark"]:
        browser.js("document.documentElement.dataset.theme = arguments[0]", theme)
        nodes, faults = [f"n{node}" for node in range(count)], ["fault", "other", "bad"]
        oklab = {name: [float(part) for part in browser.js(script, name)[6:-1].split()] for name in nodes + faults}
        for pairs, least in [(itertools.product(nodes, faults), 0.18), (itertools.combinations(nodes, 2), 0.08)]:
            for one, other in pairs:
                assert math.dist(oklab[one], oklab[other]) >= least, (theme, one, other)


def test_a_phone_folds_the_details_and_links_open_them(browser: Browser, page: Path, phone: tuple[int, int]) -> None:
    visible = "return document.querySelector(arguments[0]).checkVisibility()"
    browser.open(page, phone)
    height = browser.js("return document.body.scrollHeight")
    assert height < 4 * phone[1], height
    for fragment, content in {"#run-1-fault-1": "td", "#losses": "p", "#panel-confirm": "canvas"}.items():
        assert not browser.js(visible, f"{fragment} {content}"), fragment
        browser.js("location.hash = arguments[0]", fragment)
        browser.settle()
        assert browser.js(visible, f"{fragment} {content}"), fragment
    assert browser.js("return document.querySelector('#panel-confirm canvas').getContext('2d').getImageData(3, 3, 1, 1).data[3]")
    browser.open(page, phone, fragment="#run-1-fault-1")
    top = browser.js("return document.getElementById('run-1-fault-1').getBoundingClientRect().top")
    assert browser.js(visible, "#run-1-fault-1") and 0 <= top < phone[1], top
    browser.js("for (const it of document.querySelectorAll('details')) it.open = true")
    assert browser.js("return document.documentElement.scrollWidth") <= phone[0]
    browser.check_quiet()
