"""A cluster ends, and another one takes its address and gives out the same task ids."""

from __future__ import annotations

import contextlib

import long_lists
from browser import Browser
from cluster import Cluster, ended, send, shell
from processes import reserve_address


def check(browser: Browser, binary: str) -> None:
    with contextlib.ExitStack() as stack:
        node = reserve_address(stack)

        def start(owner: contextlib.ExitStack, word: str) -> str:
            Cluster(owner, binary, "-n=1", f"--http={node}").master()
            return ended(node, shell(node, f"echo {word} | tr a-z A-Z; exit 1"))

        with contextlib.ExitStack() as first:
            task = start(first, "earlier")
            browser.open(f"http://{node}/ui#/events")
            browser.go(f"tasks/{task}")
            browser.expect("echo earlier", "EARLIER", "The attempt printed", "Replay the task")
            browser.expect("★", "1 of 1 voters", within="#health")
        browser.expect("no node responds", within="#notice")
        assert browser.text("#health") == "✕ state unknown"
        browser.look("no-node")

        browser.stop_refreshing()
        assert start(stack, "later") == task
        browser.act(task, "Replay the task", "belongs to another cluster")
        assert "replay" not in send(node, "GET", f"/v1/tasks/{task}")
        with browser.new_document():
            browser.run("setTimeout(goOn)")
        browser.expect("echo later", "LATER", "The attempt printed")
        assert "earlier" not in browser.run("document.body.textContent").lower()
        browser.expect("Another cluster", within="#notice")
        browser.go(f"events?text={task}")
        browser.expect(task, within="tbody")
        assert browser.count("tbody tr") == 1 and browser.text("#notice") == "", browser.text("body")
        browser.check_console("ERR_CONNECTION", "ERR_EMPTY_RESPONSE", "/v1/tasks:replay", "503 (Service Unavailable)")

        long_lists.check(browser, node)
        browser.leave()
