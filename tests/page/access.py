"""The web UI over HTTPS with tokens, and behind a proxy."""

from __future__ import annotations

import contextlib
import json
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import changes
from browser import Browser
from nginx import nginx
from outage import sign_in
from processes import reserve_address, running

KINDS = ["ours/a", "theirs/a", "exec"]


@contextlib.contextmanager
def protected(binary: str, secret: Path, cluster: str) -> Iterator[tuple[str, list[str]]]:
    """Run a node that speaks HTTPS and needs tokens. Yield its address, and the command of its administrator."""
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        node = reserve_address(stack)
        flags = ["--ephemeral", "--listen=127.0.0.1:0", f"--http={node}", f"--http-socket={folder}/http"]
        flags += ["--https", "--require-token", f"--secret={secret}", f"--cluster={cluster}"]
        with running([binary, "node", *flags], stderr=subprocess.DEVNULL):
            admin = [binary, f"--node=unix:{folder}/http"]
            subprocess.check_output([*admin, "status", "--exit-when-ready", "--timeout=30s"])
            yield node, admin


def log_in(browser: Browser, binary: str, secret: Path) -> None:
    """Use a node over HTTPS, with three roles and with a prefix. The browser checks its certificate."""
    with protected(binary, secret, "another") as (node, _):
        refusal = browser.navigate(f"https://{node}/ui")
        assert refusal == "net::ERR_CERT_AUTHORITY_INVALID", f"a node of another authority gives {refusal}"
    with protected(binary, secret, "tenure") as (node, admin):
        for key in ("ours/a/1", "theirs/b/1"):
            subprocess.check_output([*admin, "kv", "put", key, "x"], stderr=subprocess.DEVNULL)
        browser.navigate(f"https://{node}/ui")
        for token in ("ключ", "wrong"):
            browser.wait("document.querySelector('#login')?.open")
            browser.run("document.querySelector('#login-why').replaceChildren()")
            sign_in(browser, token)
            browser.expect("not valid", within="#login[open] #login-why")
        for role, buttons in (("observer", 0), ("operator", 1)):
            enter(browser, node, [*admin, "token", "new", role, "--role", role])
            browser.go("workers")
            browser.expect("slots in use")
            assert browser.count("main button") == buttons, role
            for view, text in (
                ("tasks?state=dead", "No dead tasks"),
                ("keys", "theirs/ 1 key"),
                ("rights", "No set of shards"),
                ("actors", "No singletons"),
                ("actors/a/b", "No state is stored"),
                ("actors/a?dead", "submitter role" if role == "observer" else "No dead letters"),
            ):
                browser.go(view)
                browser.expect(text)
        add_cancelled_jobs(browser)
        assert kinds_with_retry(browser) == KINDS
        find_submitter(browser, "operator")
        enter(browser, node, [*admin, "token", "new", "submitter", "--role", "submitter"])
        assert kinds_with_retry(browser) == ["ours/a", "theirs/a"]
        enter(browser, node, [*admin, "token", "new", "team", "--role", "submitter", "--prefix", "ours/"])
        for view, text in (("tasks?state=dead", "No dead tasks"), ("events", "elected"), ("keys", "a/ 1 key")):
            browser.go(view)
            browser.expect(text)
        assert "theirs" not in browser.text()
        assert kinds_with_retry(browser) == ["ours/a"]
        browser.go("keys?key=ours/a/1")
        changes.save(browser, "ours/a/1", "over HTTPS")
        assert subprocess.check_output([*admin, "kv", "get", "ours/a/1"], text=True).strip() == "over HTTPS"


def add_cancelled_jobs(browser: Browser) -> None:
    """Add a job for each kind, with the token of the web UI."""
    for number, kind in enumerate(KINDS):
        job, task = f"/v1/jobs/ours%2F{number}", {"kind": kind, "queue": True, "payload": {"command": ["true"]}}
        tasks = {"first": 1, "tasks": [task]}
        for request in (("PUT", job, {}), ("POST", f"{job}/tasks", tasks), ("POST", f"{job}/cancel", {})):
            browser.run(f"import('./ui/api.js').then((api) => api.change(...{json.dumps(request)}))")


def find_submitter(browser: Browser, token: str) -> None:
    """Lists and details name the token that has submitted the work."""
    for view in ("jobs", "jobs/ours%2F0", "tasks"):
        browser.go(view)
        browser.expect(f"by {token}")
    browser.look("submitters")
    browser.run("document.querySelector('main td a').click()")
    browser.expect(f"by {token}", within=".summary")


def kinds_with_retry(browser: Browser) -> list[str]:
    """Return the kinds whose job the web UI offers to retry."""
    offered = []
    for number, kind in enumerate(KINDS):
        browser.go(f"jobs/ours%2F{number}")
        browser.expect(f"ours/{number}", "cancelled 1")
        if "Retry" in browser.text():
            offered.append(kind)
    return offered


def enter(browser: Browser, node: str, command: list[str]) -> None:
    """Log in with the token that a command prints, and wait for the overview."""
    token = subprocess.check_output(command, text=True, stderr=subprocess.DEVNULL).strip()
    browser.run("document.querySelector('#login') && sessionStorage.clear()")
    browser.leave()
    refusal = browser.navigate(f"https://{node}/ui")
    assert refusal is None, f"the page does not open over HTTPS: {refusal}"
    sign_in(browser, token)
    browser.expect("Writes per second")
    assert "checked" not in browser.text("#problems"), browser.text("#problems")


def use_behind_nginx(browser: Browser, node: str) -> None:
    """Read and change under a host name and a path, with the defaults of nginx."""
    with nginx(f"server {{ listen 80; location /ops/ {{ proxy_pass http://{node}/; }} }}") as proxy:
        front = f"http://proxy.test:{proxy.rpartition(':')[2]}/ops"
        browser.open(f"{front}/")
        assert browser.run("location.pathname") == "/ops/ui", "a browser is sent to the page"
        for view, text in (("overview", "Writes per second"), ("tasks", "Duration"), ("rights", "election")):
            browser.go(view)
            browser.expect(text)
        # nginx would decode this name in a path, and resolve it to `edit/b`.
        key = "edit/proxy//../b"
        changes.edit(browser, key)
        changes.save(browser, key, "behind nginx", "Create")
        assert changes.stored(node, key)["value"] == "behind nginx"
        browser.go("schedules")
        browser.act("schedule page", "Pause", "✓ page is paused")
        browser.look("behind-nginx")
