"""The open transactions of Django. A program may use its database without ``tenure.django``, or have no Django."""

from __future__ import annotations

import sys
from typing import Any


def open_transactions() -> list[str]:
    """Return the databases on which this thread is in a transaction, apart from the one around a ``TestCase``."""
    if "django.db" not in sys.modules or not sys.modules["django.conf"].settings.configured:
        return []
    return [
        connection.alias
        for connection in sys.modules["django.db"].connections.all(initialized_only=True)
        if any(not block._from_testcase for block in connection.atomic_blocks) or is_manual(connection)
    ]


def is_manual(connection: Any) -> bool:
    """Return true if autocommit is off outside of an ``atomic`` block, so that Django does not report a commit."""
    return not connection.in_atomic_block and connection.connection is not None and not connection.autocommit
