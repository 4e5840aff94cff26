"""A lock names the processes that hold it and wait for it."""

from __future__ import annotations

import contextlib
import socket
import subprocess

from browser import Browser
from cluster import Cluster
from processes import running


def check(browser: Browser, cluster: Cluster, node: str) -> None:
    browser.open(f"http://{node}/ui#/rights?kind=lock&name=stock/eu")
    with contextlib.ExitStack() as stack:
        names = []
        for place in ("#holders", "#waiters tr:nth-child(1) td", "#waiters tr:nth-child(2) td"):
            command = [cluster.binary, "lock", "stock/eu", "--wait", "--", "sleep", "600"]
            process = stack.enter_context(running(command, env=cluster.env, stderr=subprocess.DEVNULL))
            names.append(f"{socket.gethostname()}:{process.pid}")
            browser.expect(names[-1], within=place)
        shown = subprocess.check_output(
            [cluster.binary, "right", "show", "lock", "stock/eu"], env=cluster.env, text=True
        )
        assert [name for name in shown.split() if name in names][-3:] == names, shown
        browser.expect(names[0], within="main section:last-of-type")
        assert "%2F" not in browser.text()
        browser.look("lock")
        browser.intercept("/v1/sessions", "(asked = url, real())")
        rows = "[{ session: 's1', process: { host: 'web-1' } }]"
        browser.run(f"window.asked = null; import('./ui/sessions.js').then(({{ describer }}) => describer({rows}))")
        assert not str(browser.run("asked")).endswith("after=s0&stale"), "a row with a process needs no request"
        browser.resize(390)
        assert browser.text("#holders").startswith("Holders") and browser.text("#waiters").startswith("Waiters")
        browser.resize(1280)
    browser.check_console()
