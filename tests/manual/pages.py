"""The commands of a page in Markdown, with the output that the page shows for them."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass

FLAGS = {"eventually", "fails", "keeps running", "unordered"}
COMMENT = re.compile(r"<!-- ([a-z ]+?)(?:: (.*?))? -->")
BLOCK = re.compile(
    r"^(?P<comments>(?: *<!-- [^\n]* -->\n+)*) *(?P<fence>`{3,})(?P<language>[^\n]*)\n(?P<text>.*?)^ *(?P=fence)$",
    re.MULTILINE | re.DOTALL,
)
COMMAND = re.compile(r"^\$ (?P<text>(?:.*\\\n)*.*)\n(?P<output>(?:(?!\$ ).*\n)*)", re.MULTILINE)


class Wrong(Exception):
    """A fault of a page."""

    def __init__(self, line: int, reason: str) -> None:
        super().__init__(f"{line}: {reason}")


@dataclass(frozen=True)
class File:
    """A block that the reader saves as a file."""

    name: str
    text: str


@dataclass(frozen=True)
class Command:
    """A command that the reader types."""

    line: int
    text: str
    output: str
    flags: frozenset[str]
    varies: tuple[str, ...]


def steps(page: str) -> Iterator[File | Command]:
    """Yield the files and commands of a page, in its order."""
    for block in BLOCK.finditer(page):
        line = page.count("\n", 0, block.start("text")) + 1
        text, comments = textwrap.dedent(block["text"]), COMMENT.findall(block["comments"])
        yield from (File(value, text) for name, value in comments if name == "file")
        if block["language"] != "console":
            continue
        flags = frozenset(name for name, _ in comments) - {"cluster", "varies"}
        if not flags <= FLAGS:
            raise Wrong(line, f"unknown comments: {sorted(flags - FLAGS)}")
        if not text.startswith("$ "):
            raise Wrong(line, "a console block begins with `$ `")
        varies = tuple(value for name, value in comments if name == "varies")
        for found in COMMAND.finditer(text):
            yield Command(line + text.count("\n", 0, found.start()), found["text"], found["output"], flags, varies)


def cluster_flags(page: str) -> str | None:
    """Return the flags of `tenure dev` for a page, or None if the page starts its own nodes."""
    flags: str = dict(COMMENT.findall(page)).get("cluster", "")
    return None if flags == "none" else flags


def begins_with_example(page: str) -> bool:
    """Return true if a page has commands, or a program that runs as a doctest, before its second section."""
    head = "\n".join(page.split("\n## ")[:2])
    return any(block["language"] in ("console", "rust") for block in BLOCK.finditer(head))
