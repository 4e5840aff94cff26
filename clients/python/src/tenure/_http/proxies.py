"""Recognises responses that do not come from a node: redirects, login pages and errors of proxies.

A status code says nothing about its sender. So the client looks for something that the nodes of all releases send: the
schema of a document, the type of a problem, or the header of a raw value. The command line does the same.
"""

from __future__ import annotations

from .._base.text import printable
from .._base.tokens import masked
from ..errors import TenureError, Unavailable
from .exchange import Response


class Unreached(Exception):
    """A node did not respond."""

    def __init__(self, why: str, *, sent: bool, hint: str | None = None, gained: float = 0.0) -> None:
        super().__init__(why)
        #: True if the request may have arrived.
        self.sent = sent
        #: The remedy, if a server responds that this client does not accept as a node.
        self.hint = hint
        #: The time in seconds in which the transfer made progress.
        self.gained = gained


class NotANode(Unreached):
    """Another server has responded in place of a node, and would do so again."""


def is_from_node(path: str, answer: Response) -> bool:
    """Return true if a response comes from a node, in the encoding in which the node has sent it."""
    if _coding(answer) or 300 <= answer.status < 400:
        return False
    if answer.status >= 400:
        return b'"about:blank#' in answer.body
    if path == "/livez":
        return answer.body == b"ok\n"
    is_raw = "x-revision" in answer.headers or "x-offset" in answer.headers
    return is_raw or (answer.body.startswith(b"{") and b'"tenure/v1"' in answer.body)


def failure(node: str, answer: Response) -> Unreached | TenureError:
    """Return the error for a response that is not from a node."""
    status = answer.status
    if status in (401, 403, 407, 511):
        return NotANode(_in_words(answer), sent=False, hint=REMEDY)
    if status == 408 or status >= 500:
        return Unreached(_in_words(answer), sent=True)
    if status != 429 and status not in TOO_LARGE:
        # A proxy may also respond like this after it has forwarded the request, and lost the node.
        return NotANode(_in_words(answer), sent=True, hint=REMEDY)
    why = f"{node} answered {status}: {_quoted(answer.body[:1000].decode('utf-8', 'replace'))}"
    return Unavailable(why, code="busy") if status == 429 else TenureError(why)


def _in_words(answer: Response) -> str:
    words = f"a proxy answered {answer.status}"
    if 300 <= answer.status < 400 and "location" in answer.headers:
        # The query of a login page may hold secrets.
        return f"{words}, with a redirect to {_quoted(answer.headers['location'].partition('?')[0])}"
    if coding := _coding(answer):
        return f"{words}, compressed with {_quoted(coding)} in spite of `Accept-Encoding: identity`"
    return f"{words}, with the proxy's own content" if answer.status < 300 else words


def _coding(answer: Response) -> str:
    coding = answer.headers.get("content-encoding", "").lower()
    return "" if coding == "identity" else coding


def _quoted(text: str) -> str:
    return printable(masked(text)[:200])


#: The refusals of a request for its size. They say nothing about the address.
TOO_LARGE = (413, 414, 431)

REMEDY = "use the HTTP address of a node, or of a proxy that passes requests on; write https://HOST:PORT for HTTPS"
