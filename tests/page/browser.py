"""Headless Chromium, and the steps of a user in it."""

from __future__ import annotations

import base64
import contextlib
import fcntl
import hashlib
import json
import os
import select
import shutil
import sqlite3
import ssl
import subprocess
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from processes import PATIENCE, running

# The settings of an authority that Chromium trusts, as a message of Protocol Buffers.
TRUSTED = bytes([0x0A, 2, 0x08, 3])
CONFIRM = "window.confirm = (question) => Boolean(window.asked = question)"


def group(subject: str) -> str:
    """Return an expression for the group of buttons that change an object."""
    return f"[...document.querySelectorAll('.actions')].find((each) => each.ariaLabel === {json.dumps(subject)})"


def button(subject: str, text: str) -> str:
    """Return an expression for one of these buttons."""
    return (
        f"[...{group(subject)}?.querySelectorAll('button') ?? []].find((each) => each.innerText === {json.dumps(text)})"
    )


def trust(profile: Path, authority: str) -> None:
    """Import the first certificate of a PEM text into a new profile, as chrome://certificate-manager does."""
    end = "-----END CERTIFICATE-----"
    certificate = ssl.PEM_cert_to_DER_cert(authority.partition(end)[0] + end)
    (profile / "Default").mkdir()
    with contextlib.closing(sqlite3.connect(profile / "Default" / "ServerCertificate")) as database, database:
        database.execute("CREATE TABLE meta (key LONGVARCHAR NOT NULL UNIQUE PRIMARY KEY, value LONGVARCHAR)")
        database.execute("INSERT INTO meta VALUES ('version', 1), ('last_compatible_version', 1)")
        database.execute("CREATE TABLE certificates (sha256hash_hex TEXT PRIMARY KEY, der_cert, trust_settings)")
        row = (hashlib.sha256(certificate).hexdigest(), certificate, TRUSTED)
        database.execute("INSERT INTO certificates VALUES (?, ?, ?)", row)


class Browser:
    """A tab of Chromium, controlled by its DevTools protocol over two pipes."""

    def __init__(self, stack: contextlib.ExitStack, pictures: Path, authority: str | None = None) -> None:
        chromium = os.environ.get("CHROMIUM") or shutil.which("chromium") or shutil.which("chromium-browser")
        if not chromium:
            raise SystemExit("there is no chromium on PATH: install it, or name it with CHROMIUM")
        # Chromium reads commands from file 3 and writes to file 4. Higher numbers cannot collide with them here.
        ours, theirs = os.pipe(), os.pipe()
        commands, answers = (fcntl.fcntl(end, fcntl.F_DUPFD_CLOEXEC, 10) for end in (ours[0], theirs[1]))
        os.close(ours[0])
        os.close(theirs[1])

        def connect() -> None:
            os.dup2(commands, 3)
            os.dup2(answers, 4)

        profile = stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
        if authority:
            trust(Path(profile), authority)
        flags = ["--headless", "--remote-debugging-pipe", "--disable-gpu", "--disable-quic", "--no-first-run"]
        flags += ["--disable-background-networking", "--disable-component-update", "--disable-sync"]
        flags += ["--hide-scrollbars", "--no-proxy-server", "--host-resolver-rules=MAP proxy.test 127.0.0.1"]
        flags += ["--no-sandbox"] if os.geteuid() == 0 else []
        command = [chromium, *flags, f"--user-data-dir={profile}", "about:blank"]
        options = {"preexec_fn": connect, "pass_fds": (3, 4), "stderr": subprocess.DEVNULL}
        stack.enter_context(running(command, **options))
        os.close(commands)
        os.close(answers)
        self.writer, self.reader = ours[1], theirs[0]
        pictures.mkdir(parents=True, exist_ok=True)
        self.pictures = pictures
        self.rest = b""
        self.number = 0
        self.session: str | None = None
        self.errors: list[str] = []
        self.hosts: set[str] = set()
        # The loader ID of the document that the tab shows.
        self.document: str | None = None
        targets = self.call("Target.getTargets")["targetInfos"]
        target = next(target["targetId"] for target in targets if target["type"] == "page")
        self.session = self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        for domain in ("Page", "Runtime", "Log", "Network"):
            self.call(f"{domain}.enable")

    def call(self, method: str, **params: Any) -> Any:
        """Send a command, and return its result."""
        self.number += 1
        message = {"id": self.number, "method": method, "params": params}
        if self.session:
            message["sessionId"] = self.session
        data = json.dumps(message).encode() + b"\0"
        while data:
            data = data[os.write(self.writer, data) :]
        end = time.monotonic() + PATIENCE
        while True:
            answer = self.receive(end)
            if answer.get("id") == self.number:
                if "error" in answer:
                    raise SystemExit(f"{method}: {answer['error']}")
                return answer["result"]
            self.note(answer)

    def receive(self, end: float) -> Any:
        """Return the next message."""
        while b"\0" not in self.rest:
            if not select.select([self.reader], [], [], max(0.0, end - time.monotonic()))[0]:
                raise SystemExit("the browser does not answer")
            part = os.read(self.reader, 1 << 16)
            if not part:
                raise SystemExit("the browser has ended")
            self.rest += part
        message, self.rest = self.rest.split(b"\0", 1)
        return json.loads(message)

    def note(self, event: Any) -> None:
        """Remember errors, the hosts of all requests, and the current document."""
        method, params = event.get("method"), event.get("params", {})
        if method == "Runtime.exceptionThrown":
            details = params["exceptionDetails"]
            self.errors.append(details.get("exception", {}).get("description") or details["text"])
        elif method == "Runtime.consoleAPICalled" and params["type"] in ("error", "warning", "assert"):
            self.errors.append(json.dumps(params["args"]))
        elif method == "Log.entryAdded" and params["entry"]["level"] in ("error", "warning"):
            self.errors.append(f"{params['entry']['text']} {params['entry'].get('url', '')}")
        elif method == "Network.requestWillBeSent":
            self.hosts.add(urllib.parse.urlsplit(params["request"]["url"]).netloc)
        elif method == "Page.frameNavigated":
            self.document = params["frame"]["loaderId"]

    @contextlib.contextmanager
    def new_document(self) -> Iterator[None]:
        """Wait until the enclosed step has replaced the document. Chromium rejects scripts that race the change."""
        before = self.document
        yield
        end = time.monotonic() + PATIENCE
        while self.document == before:
            self.note(self.receive(end))

    def navigate(self, address: str) -> str | None:
        """Load an address, and return Chromium's error if that fails."""
        with self.new_document():
            return self.call("Page.navigate", url=address).get("errorText")

    def run(self, script: str) -> Any:
        """Return the value of an expression in the web UI."""
        result = self.call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        if "exceptionDetails" in result:
            raise SystemExit(f"{script}: {result['exceptionDetails']}")
        return result["result"].get("value")

    def wait(self, script: str, patience: float = PATIENCE) -> float:
        """Wait until an expression is true, and return the seconds that it took."""
        begin = time.monotonic()
        while not self.run(script):
            if time.monotonic() - begin > patience:
                text = self.run("document.body.innerText")
                raise SystemExit(f"after {patience} s, this is not true: {script}\n{text}\n{self.errors}")
            time.sleep(0.02)
        return time.monotonic() - begin

    def open(self, address: str) -> None:
        """Open an address, and wait until the view is there."""
        self.leave()
        self.navigate(address)
        self.wait("document.querySelector('main h1') !== null")

    def leave(self) -> None:
        """Leave the web UI, so that it sends no more requests."""
        self.navigate("about:blank")

    def go(self, view: str) -> None:
        """Change the view without loading the web UI again, and wait until it is there."""
        self.run(f"""
            document.querySelector('main').replaceChildren();
            history.pushState(null, '', {json.dumps("#/" + view)});
            dispatchEvent(new Event('hashchange'));
        """)
        self.wait("document.querySelector('main h1') !== null")

    def text(self, selector: str = "main") -> str:
        """Return the visible text of an element."""
        return self.run(f"document.querySelector({json.dumps(selector)}).innerText")

    def count(self, selector: str) -> int:
        return self.run(f"document.querySelectorAll({json.dumps(selector)}).length")

    def expect(self, *texts: str, within: str = "main") -> None:
        """Wait until an element has each of these strings."""
        for text in texts:
            self.wait(f"document.querySelector({json.dumps(within)})?.textContent.includes({json.dumps(text)})")

    def click(self, name: str) -> None:
        """Click the first link or button of the view with this name. A question is confirmed, and kept as `asked`."""
        self.run(CONFIRM)
        is_wanted = f"each => (each.ariaLabel ?? each.innerText) === {json.dumps(name)}"
        found = f"[...document.querySelectorAll('main :is(a, button)')].find({is_wanted})"
        self.wait(f"(found => (found?.click(), Boolean(found)))({found})")

    def act(self, subject: str, text: str, message: str) -> None:
        """Click a button that changes an object, and wait for its message."""
        self.run(CONFIRM)
        self.wait(f"(found => (found?.click(), Boolean(found)))({button(subject, text)})")
        place = f"({group(subject)} ?? document.querySelector('#messages'))"
        self.wait(f"{place}.querySelector('.message')?.textContent.includes({json.dumps(message)})")

    def press(self, subject: str, text: str, count: int) -> None:
        """Click such a button with the mouse. A `count` of 2 is the second click of a double click."""
        self.run(CONFIRM)
        self.wait(f"Boolean({button(subject, text)})")
        box = self.run(f"{button(subject, text)}.getBoundingClientRect().toJSON()")
        for event in ("mousePressed", "mouseReleased"):
            point = {"x": box["x"] + 5, "y": box["y"] + 5}
            self.call("Input.dispatchMouseEvent", type=event, button="left", clickCount=count, **point)

    def stop_refreshing(self) -> None:
        """Keep the view as it is, until the script calls `goOn()`."""
        self.run("window.isStopped = false; window.gate = new Promise((open) => { window.goOn = open; }); null")
        self.intercept("/v1/status", "(isStopped = true, gate.then(() => before(url)))")
        self.wait("isStopped")

    def resize(self, width: int) -> None:
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=844, deviceScaleFactor=1, mobile=False)

    def submit(self, **fields: str) -> None:
        """Fill in the first form of the view, and submit it."""
        for name, value in fields.items():
            self.run(f"document.querySelector('main [name={name}]').value = {json.dumps(value)}")
        self.run("document.querySelector('main form').requestSubmit()")

    def search(self, text: str) -> None:
        """Use the search field of the web UI."""
        self.run(f"document.querySelector('#search input').value = {json.dumps(text)}")
        self.run("document.querySelector('#search').requestSubmit()")

    def intercept(self, path: str, answer: str) -> None:
        """Answer the requests for a path with an expression, in which `real()` asks the node for `url`."""
        self.run(f"""{{
            const before = fetch;
            window.fetch = async (url, options) => {{
                const real = () => before(url, options);
                return url.includes({json.dumps(path)}) ? {answer} : real();
            }};
        }}""")
        self.run("import('./ui/api.js').then((api) => api.clearCaches())")

    def look(self, name: str) -> None:
        """Check the present view on a phone and on a desk, dark and light, and take pictures."""
        assert self.count(":is(main, #health) :is(img, b)") == 0, f"{name} has made elements from text"
        text = self.run("document.querySelector('main').textContent")
        assert not any(word in text for word in ("undefined", "NaN", "[object")), text
        for width, scheme in ((390, "dark"), (1280, "light")):
            self.resize(width)
            self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
            wide = self.run("document.documentElement.scrollWidth")
            assert wide <= width, f"{name} is {wide} pixels wide on a screen with {width}"
            picture = self.call("Page.captureScreenshot", format="png", optimizeForSpeed=True)["data"]
            (self.pictures / f"{name}-{width}-{scheme}.png").write_bytes(base64.b64decode(picture))

    def check_console(self, *expected: str) -> None:
        """Fail if there was an error since the last check that contains none of these strings."""
        errors = [error for error in self.errors if not any(text in error for text in expected)]
        assert not errors, "\n".join(errors)
        self.errors.clear()
