"""The options that name a cluster, as in the other commands of ``tenure``.

They become environment variables, so that a client in a task reaches the same cluster as its worker.
"""

from __future__ import annotations

import argparse
import os
from pathlib import Path

from ..._http.find import WORKER_CONTEXT, find
from ...errors import TenureError


def add_connection_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that :func:`choose_cluster` needs."""
    add = parser.add_argument_group(
        "the cluster [default: TENURE_NODES, `tenure context`, or `tenure dev`]"
    ).add_argument
    add("--node", action="append", metavar="ADDR[,ADDR]", help="HTTP addresses of nodes; can be repeated")
    add("--token-file", metavar="FILE", help="file with an access token [env: TENURE_TOKEN, the token itself]")
    add("--ca", metavar="FILE", help="file with the CA certificate that verifies the nodes [env: TENURE_CA]")
    add("--context", metavar="NAME", help="saved context with node addresses, a token and a CA certificate")


def choose_cluster(options: argparse.Namespace) -> None:
    """Set the variables for these options. Raises :class:`TenureError` if an option is unusable."""
    given = {}
    if options.context:
        given[WORKER_CONTEXT] = options.context
        os.environ.pop("TENURE_NODES", None)
    if options.node:
        given["TENURE_NODES"] = ",".join(options.node)
    if options.token_file:
        given["TENURE_TOKEN"] = _token_in(options.token_file)
    if options.ca:
        given["TENURE_CA"] = os.path.abspath(os.path.expanduser(options.ca))
    os.environ.update(given)
    if given:
        find()  # Report a mistake before the imports, which may take long.


def _token_in(file: str) -> str:
    hint = "`tenure token new NAME --role submitter > FILE` creates a token in a file"
    try:
        token = Path(file).expanduser().read_text("utf-8-sig").strip()
    except (OSError, ValueError) as error:
        raise TenureError(f"cannot read the token: {error}", code="config", hint=hint) from None
    if not token or not token.isprintable():
        raise TenureError(f"{file} has no valid token", code="config", hint=hint)
    return token
