"""Recognises responses that do not come from a node: redirects, login pages and errors of proxies.

A proxy can send any status code, so the code does not show who has responded. ``is_from_node`` therefore looks for
something that every node sends: the schema ``tenure/v1`` in a JSON response, the type ``about:blank#…``
in an error, or the header ``x-revision`` or ``x-offset`` with a raw value. The command line does the same. For any
other response, ``failure`` chooses the exception.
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
        #: The remedy, if the response came from a server that is not a node.
        self.hint = hint
        #: The time in seconds in which the transfer made progress. It does not count towards the timeout.
        self.gained = gained


class NotANode(Unreached):
    """Another server has responded in place of a node, and would do so again."""


def is_from_node(path: str, response: Response) -> bool:
    """Return true if a response comes from a node, in the encoding in which the node has sent it."""
    if _content_encoding(response) or 300 <= response.status < 400:
        return False
    if response.status >= 400:
        return b'"about:blank#' in response.body
    if path == "/livez":
        return response.body == b"ok\n"
    is_raw = "x-revision" in response.headers or "x-offset" in response.headers
    return is_raw or (response.body.startswith(b"{") and b'"tenure/v1"' in response.body)


def failure(node: str, response: Response) -> Unreached | TenureError:
    """Return the error for a response that is not from a node."""
    status = response.status
    # The proxy demands a login or refuses access, so it has not forwarded the request.
    if status in (401, 403, 407, 511):
        return NotANode(_description(response), sent=False, hint=REMEDY)
    if status == 408 or status >= 500:
        return Unreached(_description(response), sent=True)
    if status != 429 and status not in TOO_LARGE:
        # A proxy may also respond like this after it has forwarded the request, and lost the node.
        return NotANode(_description(response), sent=True, hint=REMEDY)
    why = f"{node} answered {status}: {_quoted(response.body[:1000].decode('utf-8', 'replace'))}"
    return Unavailable(why, code="busy") if status == 429 else TenureError(why)


def _description(response: Response) -> str:
    words = f"a proxy answered {response.status}"
    if 300 <= response.status < 400 and "location" in response.headers:
        # The query of a login page may hold secrets.
        return f"{words}, with a redirect to {_quoted(response.headers['location'].partition('?')[0])}"
    if coding := _content_encoding(response):
        return f"{words}, compressed with {_quoted(coding)} in spite of `Accept-Encoding: identity`"
    return f"{words}, with the proxy's own content" if response.status < 300 else words


def _content_encoding(response: Response) -> str:
    coding = response.headers.get("content-encoding", "").lower()
    return "" if coding == "identity" else coding


def _quoted(text: str) -> str:
    return printable(masked(text)[:200])


#: The statuses that refuse a request for its size. They do not mean that the address is wrong.
TOO_LARGE = (413, 414, 431)

REMEDY = "use the HTTP address of a node, or of a proxy that passes requests on; write https://HOST:PORT for HTTPS"
