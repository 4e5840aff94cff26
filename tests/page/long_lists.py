"""Long lists have pages, the search finds their rows, and an action far down a list is reported in sight."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

from browser import Browser
from cluster import post, send

NAMES = [f"many-{number:03}" for number in range(520)]
# These fill exactly two pages, after which the node names a third, empty one.
FEWER = NAMES[:100]
SCHEDULE = json.dumps({"every_ms": 3_600_000, "task": {"kind": "tenure.echo"}}).encode()


def check(browser: Browser, node: str) -> None:
    """The node is used for nothing else."""
    session = post(node, "/v1/sessions", ttl_ms=600_000)["session"]
    claim = json.dumps({"session": session}).encode()
    requests = [("POST", f"/v1/locks/{name}", claim) for name in NAMES]
    requests += [("PUT", f"/v1/schedules/{name}", SCHEDULE) for name in NAMES]
    requests += [("PUT", f"/v1/limits/{name}", b'{"at_once": 1}') for name in FEWER]
    requests += [("POST", f"/v1/kinds/{name}/pause", b"") for name in FEWER]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda request: send(node, *request), requests))

    browser.open(f"http://{node}/ui")
    for view, section, names in (
        ("rights", "section:first-of-type", NAMES),
        ("kinds", "section:first-of-type", FEWER),
        ("kinds", "section:last-of-type", FEWER),
        ("schedules", "section", NAMES),
    ):
        browser.go(view)
        assert [name for name in walk(browser, f"main {section}") if name.startswith("many")] == names, view
    far_down(browser)

    send(node, "DELETE", f"/v1/schedules/{NAMES[-1]}")
    browser.search(NAMES[-1])
    browser.expect(f"lock {NAMES[-1]}", session)
    many_claims(browser)
    browser.check_console("404 (Not Found)")


def walk(browser: Browser, section: str) -> list[str]:
    """Follow the pages of a list to its end, and return its first column."""
    column = f"[...document.querySelectorAll('{section} td:first-child')].map((cell) => cell.textContent)"
    link = f"[...document.querySelectorAll('{section} a')].find((link) => link.text === 'Next page')"
    names: list[str] = []
    for _ in NAMES:
        page = browser.run(column)
        assert page, "a page is empty"
        names += page
        if not browser.run(f"(link => (link?.click(), Boolean(link)))({link})"):
            break
        browser.wait(f"{column}[0] !== {json.dumps(page[0])}")
    return names


def far_down(browser: Browser) -> None:
    """The message is in sight also if its button is at the lower edge, or if the user has left the view."""
    browser.go("schedules")
    box = "document.querySelector('.message').getBoundingClientRect()"
    in_sight = f"{box}.top >= 0 && {box}.bottom < innerHeight + 1"
    for width, name in ((390, "many-040"), (1280, "many-041")):
        browser.resize(width)
        browser.run(f"document.querySelector('[aria-label=\"schedule {name}\"]').scrollIntoView({{block: 'end'}})")
        browser.act(f"schedule {name}", "Pause", f"✓ {name} is paused")
        assert browser.run(f"scrollY > innerHeight / 2 && {in_sight}")
        browser.expect("Resume", within=f'[aria-label="schedule {name}"]')
        browser.look(f"message-in-a-list-{width}")
        browser.go("schedules")
    browser.intercept("/many-000/pause", "new Promise((release) => { window.release = release; }).then(real)")
    browser.act("schedule many-000", "Pause", "Pause (schedule many-000) …")
    browser.go("kinds")
    browser.run("release()")
    browser.expect("✓ many-000 is paused", within="#messages")
    assert browser.run(in_sight)
    browser.look("message-of-another-view")


def many_claims(browser: Browser) -> None:
    """The holders have pages, and the list of waiters says that it is cut."""
    first = {
        "holders": [{"fence": 7, "claim": "c7"}],
        "next": "f7",
        "waiting": 1500,
        "waiters": [{"claim": "c9"}] * 1000,
    }
    second = {**first, "holders": [{"fence": 8, "claim": "c8"}], "next": None}
    browser.intercept(
        "/v1/locks/", f"Response.json(url.includes('after=f7') ? {json.dumps(second)} : {json.dumps(first)})"
    )
    browser.expect("the first 100 of 1,500", within="#waiters")
    browser.click("Next page")
    browser.expect("c8", within="#holders")
