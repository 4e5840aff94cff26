"""The output of a task has its colours, a search and a download, and stays text."""

from __future__ import annotations

import json
import tempfile
import time
from pathlib import Path

from browser import Browser
from cluster import MARKUP, ended, post, send, shell
from processes import PATIENCE

OUTPUT = "log-view pre"


def check(browser: Browser, node: str) -> None:
    browser.open(f"http://{node}/ui#/kinds")
    sequences(browser)
    growing(browser, node)
    stored(browser, node)
    returned(browser, node)
    long(browser, node)
    removed(browser, node)
    browser.open(f"http://{node}/ui#/kinds")
    browser.check_console()


def sequences(browser: Browser) -> None:
    for raw, runs in (
        ("\x1b[1;31ma\x1b[22mb\x1b[;92mc\x1b(B\x1b[md", {"a": "bold red", "b": "red", "c": "green", "d": ""}),
        ("\x1b[38;5;196ma\x1b[38;2;0;1;200;1mb\x1b[0;48:2::0:99:0mc", {"a": "red", "b": "blue bold", "c": "on-green"}),
        ("\x1b[32m10 %\r100 %\r\x1b[K\n\x1b[39mnext\r\n", {"100 %\n": "green", "next\n": ""}),
        ("\x1b]0;endless\n\x1b[?25l\x1b[8mshown\x1b[1;3", {"\nshown": ""}),
    ):
        found = browser.run(f"import('./ui/escapes.js').then(({{ runsOf }}) => runsOf({json.dumps(raw)}))")
        assert {run["text"]: run["look"] for run in found} == runs, found


def growing(browser: Browser, node: str) -> None:
    """The test is the worker. It cuts a sequence in two, and continues while a user searches."""
    worker = "/v1/workers/" + post(node, "/v1/workers", kinds=["build"], ttl_ms=120_000)["worker"]
    task = post(node, "/v1/tasks", kind="build", queue=True, retries=0, headers={"request": "r-17"})["id"]
    (polled,) = post(node, f"{worker}/poll", wait_ms=15_000)["tasks"]
    fence, printed = polled["fence"], bytearray()

    def write(text: str) -> None:
        post(node, f"{worker}/log", fence=fence, offset=len(printed), output=text)
        printed.extend(text.encode())

    write(f"\x1b]8;;http://{node}\x1b\\{MARKUP}\x1b]8;;\x07\n10 %\r100 %\n\x1b[1;3")
    browser.go(f"tasks/{task}")
    browser.expect("r-17", "100 %")
    assert shown(browser) == f"{MARKUP}\n100 %\n" and browser.count("log-view a") == 0, browser.text()
    write("1mError\x1b[0m (disk)\n")
    browser.expect("Error", within="log-view .bold.red")
    search(browser, "error (", "1 of 1")
    assert browser.text("mark") == "Error ("
    write("".join(f"\x1b[3{n}mcolour \x1b[4{7 - n}mon another\x1b[m\n" for n in range(8)) + "error (net)\n")
    browser.expect("1 of 2", within="log-view output")
    browser.call("Input.dispatchKeyEvent", type="keyDown", key="Enter")
    browser.expect("2 of 2", within="log-view output")

    # The section with the steps moves the output.
    post(node, f"/v1/tasks/{task}/steps/store", fence=fence, name="link", error="\x1b[31mno linker\x1b[m")
    post(node, f"{worker}/fail", attempt=polled["attempt"], fence=fence, message="\x1b[31mno space\x1b[m")
    browser.expect("no linker", "no space", "The attempt printed", "2 of 2")
    assert "31m" not in browser.text(), browser.text()
    browser.run("document.querySelector('log-view').scrollIntoView()")
    browser.look("log")
    assert download(browser, f"{task}-1.log") == printed
    send(node, "DELETE", worker)


def stored(browser: Browser, node: str) -> None:
    task = shell(node, r"printf '\033[32mpassed\033[m\n'; printf '\033[33mslow\033[m\n' >&2")
    browser.go(f"tasks/{ended(node, task)}")
    browser.expect("passed", within="[aria-label=Result] .green")
    browser.expect("slow", within="[aria-label=stderr] .yellow")


def returned(browser: Browser, node: str) -> None:
    """The result of a function is data, in which a carriage return overwrites nothing."""
    task = post(node, "/v1/tasks", kind="tenure.echo", payload_text="first row\rsecond row")["id"]
    browser.go(f"tasks/{ended(node, task)}")
    browser.expect("first row", "second row", within="[aria-label=Result]")


def long(browser: Browser, node: str) -> None:
    lines = "".join(f"line {number:05} of the build\n" for number in range(1, 20_001))
    task = ended(node, shell(node, "seq -f 'line %05g of the build' 20000"))
    browser.go(f"tasks/{task}")
    browser.expect("line 20000", within=OUTPUT)
    assert shown(browser).startswith("line ")
    search(browser, "line 00007", "no match in the last 262,144 bytes")
    assert download(browser, f"{task}-1.log") == lines.encode()
    browser.click("Load earlier output")
    browser.expect("1 of 1", within="log-view output")
    assert shown(browser) == lines
    search(browser, "build", "1 of 20,000")
    browser.click("Previous match")
    browser.expect("20,000 of 20,000", within="log-view output")
    search(browser, "line 10001", "1 of 1")
    box, mark = (f"document.querySelector('{each}').getBoundingClientRect()" for each in (OUTPUT, "mark"))
    browser.wait(f"{box}.top < {mark}.top && {mark}.bottom < {box}.bottom")


def removed(browser: Browser, node: str) -> None:
    """A log that its node has removed does not look like an empty one."""
    headers = {"x-removed": "true", "x-last": "true", "x-offset": "0"}
    browser.intercept("/logs?", f"new Response('', {{ headers: {json.dumps(headers)} }})")
    browser.go(f"tasks/{ended(node, shell(node, 'echo gone'))}")
    browser.expect("The log was removed", within="log-view")
    assert "printed nothing" not in browser.text()


def shown(browser: Browser) -> str:
    return browser.run(f"document.querySelector('{OUTPUT}').textContent")


def search(browser: Browser, text: str, result: str) -> None:
    browser.run("(field => (field.focus(), field.select()))(document.querySelector('log-view input'))")
    browser.call("Input.insertText", text=text)
    browser.expect(result, within="log-view output")


def download(browser: Browser, name: str) -> bytes:
    with tempfile.TemporaryDirectory() as folder:
        browser.call("Page.setDownloadBehavior", behavior="allow", downloadPath=folder)
        browser.click("Download")
        file, end = Path(folder, name), time.monotonic() + PATIENCE
        while not (file.exists() and file.stat().st_size) and time.monotonic() < end:
            time.sleep(0.02)
        return file.read_bytes()
