"""All folders of a level are listed with their true numbers of keys."""

from __future__ import annotations

from browser import Browser
from cluster import post


def check(browser: Browser, node: str) -> None:
    names = [*(f"cache/{number:03}" for number in range(520)), "cache/zone/a", "users/ann"]
    names += [f"wide/{number:03}/a" for number in range(510)]
    for first in range(0, len(names), 100):
        post(node, "/v1/txn", then=[{"put": name} for name in names[first : first + 100]])
    browser.open(f"http://{node}/ui#/keys")
    browser.expect("cache/ 521 keys", "users/ 1 key")
    browser.look("folders")

    # This folder comes after a whole page of keys.
    browser.click("▸ cache/")
    browser.expect("zone/ 1 key")
    browser.click("Next page")
    browser.click("519")
    browser.expect("cache/519", "zone/ 1 key")

    browser.go("keys?prefix=wide/")
    assert "No keys" not in browser.text()
    browser.click("Next page")
    browser.expect("509/ 1 key")
    browser.check_console()
