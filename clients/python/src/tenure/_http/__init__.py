"""HTTP requests to a cluster."""

from .dev import OtherCluster
from .transport import LONG_POLL, Hangup, HungUp, Reply, Transport, escape, is_transient, may_be_starting, with_query

__all__ = [
    "LONG_POLL",
    "Hangup",
    "HungUp",
    "OtherCluster",
    "Reply",
    "Transport",
    "escape",
    "is_transient",
    "may_be_starting",
    "with_query",
]
