"""The web UI stays short with 1,000 made-up nodes and 1,500 external workers, and leads to each of them."""

from __future__ import annotations

import json
from typing import Any

from browser import Browser

ROWS = "main section:last-child tbody tr"


def member(number: int) -> dict[str, Any]:
    """Every third node is unreachable, and the last three vote. None has an address that the web UI could ask."""
    return {
        "node": f"{number:016x}",
        "label": f"w{number:04}",
        "role": "voter" if number > 997 else "member",
        "state": "alive" if number % 3 else "unreachable",
        "session": f"s{number}",
        "slots": 4,
        "assigned": 0,
        "is_drained": number == 500,
        "labels": {"rack": str(number // 10)},
    }


def worker(number: int) -> dict[str, Any]:
    load = {"kinds": ["resize"], "slots": int(number != 1450), "assigned": 0, "is_drained": number == 1400}
    return {"id": f"{number:016x}", "name": f"p{number}", "label": "w0001", **load}


def check(browser: Browser, node: str) -> None:
    browser.open(f"http://{node}/ui")
    members = json.dumps({"members": [member(number) for number in range(1, 1001)]})
    browser.intercept("/v1/members", f"Response.json({members})")
    overview(browser)
    workers(browser)
    browser.check_console()


def overview(browser: Browser) -> None:
    browser.go("overview")
    browser.expect("1,000 in all", "667 alive", "1 drained")
    assert browser.count(ROWS) == 32
    assert "w0999" in browser.text(ROWS), "the unreachable voter is first"
    browser.run("document.querySelector('main section:last-child').scrollIntoView()")
    browser.look("a-thousand-nodes")
    browser.click("333 unreachable")
    browser.expect("1 to 32 of 333.")
    browser.click("Next page")
    browser.expect("33 to 64 of 333.")
    assert abs(browser.run("document.querySelector('#nodes').getBoundingClientRect().top")) < 300, "it stays in sight"
    browser.submit(text="rack=4")
    browser.expect("1 to 3 of 3.", "w0042")
    browser.go("overview?nodes-from=5000")
    browser.expect("1 to 32 of 1,000.")


def workers(browser: Browser) -> None:
    first = json.dumps({"workers": [worker(number) for number in range(1000)], "next": "3e7"})
    second = json.dumps({"workers": [worker(number) for number in range(1000, 1500)], "next": None})
    browser.intercept("/v1/workers", f"Response.json(url.includes('after=3e7') ? {second} : {first})")
    browser.go("workers")
    browser.expect("1,000 in all", "1,500 in all")
    assert browser.count("main .chart") == browser.count(ROWS) == 32
    assert {"p1450", "closed"} <= set(browser.text(ROWS).split()), "the closed worker is first"
    assert "p1400" in browser.text(f"{ROWS}:nth-child(2)"), "the drained worker follows"
    browser.run("scrollTo(0, 0)")
    browser.look("a-thousand-workers")
    browser.submit(text="w0500")
    browser.expect("1 to 1 of 1.", "1 to 32 of 1,500.")
