"""A cluster with tokens loses two of three voters. An operator signs in afterwards, sees what to do, and signs out."""

from __future__ import annotations

import contextlib
import json
import subprocess
import tempfile
import time
from pathlib import Path

from browser import Browser
from cluster import MARKUP
from processes import PATIENCE, reserve_address, running

# The exit code of `tenure status` at a node that knows of no working master.
NO_MASTER = 4


class Voters:
    """Three voters with data directories, whose clients need tokens."""

    def __init__(self, stack: contextlib.ExitStack, binary: str, secret: Path) -> None:
        self.stack, self.binary, self.secret = stack, binary, secret
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.links, self.http = ([reserve_address(stack) for _ in range(3)] for _ in range(2))
        self.processes = [self.start(number) for number in range(3)]
        for number in range(3):
            self.run("status", "--exit-when-ready", "--timeout=60s", at=number)

    def start(self, number: int) -> subprocess.Popen[bytes]:
        flags = [f"--listen={self.links[number]}", f"--http={self.http[number]}", f"--join={','.join(self.links)}"]
        flags += [f"--data={self.folder}/data{number}", f"--http-socket={self.folder}/http{number}", "--profile=wan"]
        flags += [f"--label=name=n{number + 1}", f"--secret={self.secret}", "--require-token"]
        return self.stack.enter_context(running([self.binary, "node", *flags], stderr=subprocess.DEVNULL))

    def run(self, *words: str, at: int = 0) -> str:
        """Run a command as the user of a node, who needs no token."""
        command = [self.binary, f"--node=unix:{self.folder}/http{at}", *words]
        return subprocess.check_output(command, text=True, stderr=subprocess.DEVNULL).strip()

    def await_applied(self) -> None:
        """Wait until the first node has applied all writes so far."""
        self.run("kv", "put", "last", "write")
        end = time.monotonic() + PATIENCE
        while "last" not in self.run("kv", "ls", "--stale", "-o", "name").split():
            assert time.monotonic() < end, "the first node stays behind"

    def lose_quorum(self) -> None:
        """Kill the other nodes, and wait until the first has noticed. A master answers until its lease ends."""
        for process in self.processes[1:]:
            process.kill()
            process.wait()
        status = [self.binary, f"--node=unix:{self.folder}/http0", "status"]
        end = time.monotonic() + PATIENCE
        while subprocess.run(status, capture_output=True, check=False).returncode != NO_MASTER:
            assert time.monotonic() < end, "the first node still knows a master"


def check(browser: Browser, binary: str, secret: Path) -> None:
    with contextlib.ExitStack() as stack:
        voters = Voters(stack, binary, secret)
        on_call = voters.run("token", "new", "on-call", "--role=admin")
        team = voters.run("token", "new", "team", "--role=observer", "--prefix=photos/")
        revoked = voters.run("token", "new", "former", "--role=admin")
        voters.run("token", "revoke", "former")
        for prefix, quota, size in (("photos/", "1MiB", 1000), (f"{MARKUP}/", "64KiB", 60_000)):
            voters.run("quota", f"--prefix={prefix}", quota)
            voters.run("kv", "put", f"{prefix}primary", "x" * size)
        voters.await_applied()
        voters.lose_quorum()

        # The node has seen none of these tokens in a request.
        browser.navigate(f"http://{voters.http[0]}/ui")
        sign_in(browser, revoked)
        browser.expect("not valid in its own data", within="#unavailable")
        browser.look("outage-with-a-revoked-token")
        sign_out(browser)
        sign_in(browser, team)
        browser.expect("photos/", within="#quotas")
        assert MARKUP not in browser.text()
        sign_out(browser)
        sign_in(browser, on_call)
        look_around(browser)

        voters.start(1)
        browser.go("overview")
        browser.expect("★", within="#health")
        browser.wait("document.querySelector('#stale, #outage') === null")
        browser.run("document.querySelector('#storage').scrollIntoView()")
        browser.look("quotas-and-disks")
        sign_out(browser)
        browser.leave()
        browser.check_console("401 (Unauthorized)", "503 (Service Unavailable)")


def look_around(browser: Browser) -> None:
    browser.expect("n1 reaches 1 of 3 voters", "Missing: n2, n3", "backup save", "node recover", within="#outage")
    browser.expect("n2", "n3", "% of ", within="#outage + section")
    browser.expect("Stale data", within="#notice")
    browser.expect("on-call (admin)", within="#health")
    browser.expect(MARKUP, "⚠", "64 KiB", within="#quotas tbody tr")
    browser.look("outage")
    for view in ("tasks", "history", "jobs", "workers", "rights", "actors", "schedules", "kinds", "events", "keys"):
        browser.go(view)
        assert "Stale data" in browser.text("#notice") and "not up to date" not in browser.text("#notice"), view
    browser.expect("photos/ 1 key")
    browser.look("stale-keys")


def sign_in(browser: Browser, token: str) -> None:
    browser.wait("document.querySelector('#login')?.open")
    browser.run(f"document.querySelector('#token').value = {json.dumps(token)}")
    browser.run("document.querySelector('#login-form').requestSubmit()")


def sign_out(browser: Browser) -> None:
    """The web UI forgets the token and all that it has read."""
    assert browser.run("document.querySelector('#sign-out').checkVisibility()")
    with browser.new_document():
        browser.run("document.querySelector('#sign-out').click()")
    browser.wait("document.querySelector('#login')?.open")
    assert browser.run("sessionStorage.length") == 0 and browser.count("main section") == 0
