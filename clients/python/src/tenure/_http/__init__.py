"""HTTP requests to a cluster."""

from .dev import OtherCluster
from .transport import Hangup, HungUp, Reply, Transport, escape, may_be_starting, may_pass, with_query

__all__ = [
    "Hangup",
    "HungUp",
    "OtherCluster",
    "Reply",
    "Transport",
    "escape",
    "may_be_starting",
    "may_pass",
    "with_query",
]
