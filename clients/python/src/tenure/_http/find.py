"""Find the nodes of a cluster and the credentials for them, like the command line.

The order is: arguments, ``TENURE_NODES``, a context of ``tenure context``, the cluster of ``tenure dev`` that was
started last and still runs, and ``127.0.0.1:7480``. A *context* is a named set of addresses and credentials in the
user's file ``context.toml``. The second half of this module parses that file, because Python has no TOML parser before
3.11.

The result is a :class:`Place`. Tokens are wrapped in ``Hidden``, a string that tracebacks do not show. ``Dev``
describes one running ``tenure dev``, the local cluster for development.
"""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .._base.tokens import Hidden, masked
from ..errors import TenureError
from .dev import Dev, newest_dev

DEFAULT_NODE = "127.0.0.1:7480"

#: The variable in which ``tenure worker --context`` passes the name on to its processes.
WORKER_CONTEXT = "TENURE_WORKER_CONTEXT"


@dataclass(frozen=True)
class Place:
    """The nodes of a cluster, and the credentials for them."""

    nodes: tuple[str, ...]
    token: str | None = None
    #: The CA certificates that verify the nodes, in PEM format.
    authority: str | None = None
    #: The file with those certificates. It is read again for each new connection.
    authority_file: Path | None = None
    #: True if nothing names a cluster, so that ``nodes`` has only the default address.
    is_guess: bool = False
    #: The directory with the files of ``tenure dev``, if the application has named no cluster.
    dev_directory: str | None = None
    #: The ``tenure dev`` that has these nodes.
    dev: Dev | None = None

    def __repr__(self) -> str:
        return f"Place({', '.join(self.nodes)})"

    def packed(self) -> tuple[Any, ...]:
        """Return plain data for a message to another process."""
        token = self.token and self.token.encode()
        file = self.authority_file and str(self.authority_file)
        dev = self.dev and (self.dev_directory, *self.dev)
        return self.nodes, token, self.authority, file, dev

    @staticmethod
    def unpacked(fields: Sequence[Any]) -> Place:
        """Return the place for a result of :meth:`packed`."""
        nodes, token, authority, file, dev = fields
        local = {"dev_directory": dev[0], "dev": Dev(*dev[1:])} if dev else {}
        return Place(nodes, token and Hidden(token.decode()), authority, file and Path(file), **local)


def find(
    nodes: str | Sequence[str] | None = None,
    *,
    token: str | None = None,
    ca: str | None = None,
    context: str | None = None,
) -> Place:
    """Return the cluster that these arguments and the environment name."""
    token = token and Hidden(token)
    try:
        return _find(nodes, token, ca, context)
    except TenureError as error:
        why, hint = error.message, error.hint
    # A new error is raised outside the `except` block, because the frames and the causes of the first one may hold a
    # token, or the whole file with the contexts.
    raise _unusable(why, hint)


def _find(nodes: str | Sequence[str] | None, token: str | None, ca: str | None, context: str | None) -> Place:
    # A context that is given as an argument overrides TENURE_NODES.
    from_environment = "" if context else os.environ.get("TENURE_NODES", "")
    listed = _addresses(nodes if nodes is not None else from_environment)
    context = context or (os.environ.get(WORKER_CONTEXT) if nodes is None else None)
    saved = _saved(context) if context or not listed else {}
    if "secret" in saved:
        raise _unusable(
            "the context uses the cluster's secret, but the Python client needs a token",
            "create one with `tenure token new worker --role submitter > worker.token`, "
            "and save a context with --token-file and --ca",
        )
    listed = listed or _addresses(saved.get("nodes", ()))
    # If nothing names a cluster, look for the files that a running `tenure dev` has written.
    directory = None if listed else str(_tenure_directory("XDG_STATE_HOME", ".local/state").absolute())
    dev = newest_dev(directory) if directory else None
    listed = dev.nodes if dev else listed
    # `masked` changes a string only if there is a token in it.
    if any(masked(node) != node for node in listed):
        raise _unusable("the address of a node contains a token", "give the token with `token` or TENURE_TOKEN")
    token = _token(token or os.environ.get("TENURE_TOKEN", "").strip() or saved.get("token"))
    # A CA file that is named here is read now. A context has the certificates themselves, and may name their file.
    ca = ca or os.environ.get("TENURE_CA")
    file = _path(ca).absolute() if ca else _trusted_ca_file(saved.get("authority_file"))
    authority = _read(file) if ca and file else saved.get("authority")
    return Place(
        listed or (DEFAULT_NODE,), token, authority, file, is_guess=not listed, dev_directory=directory, dev=dev
    )


def _token(text: str | None) -> Hidden | None:
    """Return a token without the line break of its file. Refuse one that ``http.client`` would quote in an error."""
    token = (text or "").strip()
    if not re.fullmatch(r"[!-~\xa1-\xff]*", token):
        hint = "give only the line that `tenure token new` has printed"
        raise _unusable("the token has a space, a line break or another invalid character", hint)
    return Hidden(token) if token else None


def _trusted_ca_file(name: str | None) -> Path | None:
    """Return the path of a context's CA file, if this user or root owns that file."""
    try:
        return _path(name) if name and _path(name).stat().st_uid in (0, os.geteuid()) else None
    except OSError:
        return None


def _path(name: str) -> Path:
    return Path(os.path.expanduser(name))


def _addresses(nodes: str | Sequence[str]) -> tuple[str, ...]:
    """Return the normalised addresses in a list, or in a string with commas."""
    words = nodes.split(",") if isinstance(nodes, str) else nodes
    bare = (word.strip().rstrip("/") for word in words)
    return tuple(_address(word) for word in bare if word)


def _address(word: str) -> str:
    if word.startswith("unix:"):
        return "unix:" + os.path.expanduser(word[len("unix:") :])
    return word[len("http://") :] if word.startswith("http://") else word


def _saved(name: str | None) -> Mapping[str, Any]:
    """Return a context of ``tenure context``: the one with this name, or the chosen one."""
    path = _tenure_directory("XDG_CONFIG_HOME", ".config") / "context.toml"
    if not path.exists():
        if name:
            raise _unusable(f"there is no context `{name}`", "`tenure context add` saves one")
        return {}
    if path.stat().st_mode & 0o077:
        raise _unusable(f"other users can read the tokens in {path}", f"run `chmod 600 {path}`, and replace the tokens")
    table = parse_toml(_read(path))
    name = name or table.get("current")
    if name is None:
        return {}
    context = table.get("contexts", {}).get(name)
    if context is None:
        raise _unusable(f"there is no context `{name}`", "`tenure context ls` lists the contexts")
    return dict(context)


def _tenure_directory(variable: str, default: str) -> Path:
    """Return ``TENURE_CONTEXT``, or else ``tenure`` in the XDG directory of this variable or in its default."""
    if os.environ.get("TENURE_CONTEXT"):
        return _path(os.environ["TENURE_CONTEXT"])
    base = os.environ.get(variable)
    return (_path(base) if base else Path.home() / default) / "tenure"


def _read(path: Path) -> str:
    try:
        return path.read_text("utf-8-sig")
    except (OSError, ValueError) as error:
        raise _unusable(f"cannot read {path}: {error}", None) from None


def _unusable(why: str, hint: str | None) -> TenureError:
    return TenureError(why, code="config", hint=hint)


def parse_toml(text: str) -> dict[str, Any]:
    """Parse a file of ``tenure context``. Python has a parser for TOML only since 3.11."""
    if sys.version_info >= (3, 11):
        import tomllib

        try:
            return tomllib.loads(text)
        except tomllib.TOMLDecodeError:
            raise _unusable("the contexts file is not valid", "correct it, or delete it") from None
    return parse_simple_toml(text)


def parse_simple_toml(text: str) -> dict[str, Any]:
    """Parse tables, strings and lists of strings, which is all that ``tenure context`` writes."""
    root: dict[str, Any] = {}
    table, at = root, 0
    while True:
        at = _matched(_SPACE, text, at).end()
        if at == len(text):
            return root
        if text[at] == "[":
            header = _matched(_HEADER, text, at)
            table, at = root, header.end()
            for part in _KEY.findall(header.group(1)):
                table = table.setdefault(_unquoted_key(part), {})
            continue
        key = _matched(_ENTRY, text, at)
        table[_unquoted_key(key.group(1))], at = _value(text, key.end())


def _value(text: str, at: int) -> tuple[Any, int]:
    """Parse the string or list that begins at the offset ``at``. Return it with the offset of its end."""
    if text[at : at + 1] == "[":
        items, at = [], _matched(_COMMAS, text, at + 1).end()
        while text[at : at + 1] != "]":
            item, at = _value(text, at)
            items.append(item)
            at = _matched(_COMMAS, text, at).end()
        return items, at + 1
    string = _matched(_STRING, text, at)
    multiline, multiline_literal, basic, literal = string.groups()
    if literal is not None or multiline_literal is not None:
        return literal if literal is not None else multiline_literal, string.end()
    escaped = multiline if multiline is not None else basic
    return json.loads('"' + _ESCAPE.sub(_as_json, escaped) + '"'), string.end()


def _as_json(found: re.Match[str]) -> str:
    """Return the JSON spelling of an escape sequence, a quote or a control character in a TOML string."""
    text = found.group()
    if text.startswith("\\U"):
        return json.dumps(chr(int(text[2:], 16)))[1:-1]
    return text if text.startswith("\\") else json.dumps(text)[1:-1]


def _unquoted_key(part: str) -> str:
    return str(json.loads(part)) if part[0] == '"' else part.strip("'")


def _matched(pattern: re.Pattern[str], text: str, at: int) -> re.Match[str]:
    """Match a pattern at the offset ``at``, or raise an error that names the line."""
    found = pattern.match(text, at)
    if found is None:
        line = text.count("\n", 0, at) + 1
        raise _unusable(f"line {line} of the contexts file is not valid", "correct it, or delete the file")
    return found


_SPACE = re.compile(r"(?:\s|#[^\n]*)*")
_COMMAS = re.compile(r"(?:[\s,]|#[^\n]*)*")
_KEY = re.compile(r"""[A-Za-z0-9_-]+|"(?:[^"\\]|\\.)*"|'[^']*'""")
_HEADER = re.compile(r"""\[((?:[\w.\s-]|"(?:[^"\\]|\\.)*"|'[^']*')+)\]""")
_ENTRY = re.compile(rf"({_KEY.pattern})[ \t]*=[ \t]*")
_STRING = re.compile(
    r'''"""\n?((?:[^\\]|\\.)*?)"""|\'\'\'\n?(.*?)\'\'\'|"((?:[^"\\\n]|\\.)*)"|'([^'\n]*)\'''', re.DOTALL
)
_ESCAPE = re.compile(r'\\U[0-9a-fA-F]{8}|\\.|["\x00-\x1f]', re.DOTALL)
