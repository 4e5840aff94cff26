"""Submissions that wait for the commit of a transaction.

Suppose that a view creates an order and submits a task for it, in one database transaction. A worker could start the
task before the order is visible, or the transaction could roll back. So the task is submitted after the commit.
``submit`` does that, and ``new`` is the description of the task, which is needed only to log a failed submission.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Any

from django.db import DEFAULT_DB_ALIAS, connections
from django.db.transaction import TransactionManagementError

from .._base.transactions import is_manual
from ..errors import Unavailable
from ._settings import configured


def on_commit(submit: Callable[[], object], new: Mapping[str, Any], using: str = DEFAULT_DB_ALIAS) -> None:
    """Submit a described task at the commit. Unlike ``transaction.on_commit``, this opens no connection."""
    connection = connections[using]
    # Django's own callback is enough if tasks run without a cluster (`is_immediate`).
    if connection.in_atomic_block and not configured().is_immediate:
        Commit.of(connection).add(connection, submit, new)
    elif connection.in_atomic_block:
        connection.on_commit(submit)
    elif is_manual(connection):
        raise TransactionManagementError(
            f"`{new['kind']}` cannot wait for the commit, which Django does not report while autocommit is off; "
            "submit it with tenure.default_client().submit(…) after you have committed"
        )
    else:
        submit()


def on_all_commits(submit: Callable[[], object], new: Mapping[str, Any], databases: Collection[str]) -> None:
    """Submit a described task when the transactions on all these databases have committed."""
    uncommitted = set(databases)

    def note_commit(database: str) -> None:
        uncommitted.remove(database)
        if not uncommitted:
            submit()

    for database in sorted(uncommitted):
        on_commit(partial(note_commit, database), new, database)


class Commit:
    """The submissions of one transaction.

    Django drops all callbacks after one that raises an error. So the first error is held back until the last submission
    has been tried.

    It is not known in advance which submission is the last. So each one is followed by a numbered call of this object,
    and only the call with the highest number raises the error.
    """

    def __init__(self) -> None:
        self._count = 0
        self._errors: list[Exception] = []

    @classmethod
    def of(cls, connection: Any) -> Commit:
        """Return the instance for the open transaction."""
        # `add` registers the instance itself as a callback, so it can be found among the callbacks of the transaction.
        # It is wrapped in a `partial`, whose attribute `func` holds it.
        functions = (getattr(callback, "func", None) for _, callback, _ in reversed(connection.run_on_commit))
        return next((function for function in functions if isinstance(function, cls)), cls())

    def add(self, connection: Any, submit: Callable[[], object], new: Mapping[str, Any]) -> None:
        """Register a submission, followed by a callback that raises the first error if no submission follows."""
        self._count += 1
        connection.on_commit(partial(self._submit, submit, new))
        # That callback belongs to no savepoint, because it must outlast a rollback of the last submission.
        # Django's entries are (savepoint ids, callback, robust).
        connection.run_on_commit.append((set(), partial(self, self._count), False))

    def __call__(self, number: int) -> None:
        """Raise the first error if the submission with this number was the last."""
        if number == self._count and self._errors:
            errors, self._errors = self._errors, []
            raise errors[0]

    def _submit(self, submit: Callable[[], object], new: Mapping[str, Any]) -> None:
        # If an earlier submission has waited in vain for the cluster, each further one would wait just as long.
        if self._errors and isinstance(self._errors[-1], Unavailable):
            _log_loss(new, "was not", self._errors[-1])
            return
        try:
            submit()
        except Exception as error:
            self._errors.append(error)
            _log_loss(new, "may not have been" if getattr(error, "maybe_applied", False) else "was not", error)


def _log_loss(new: Mapping[str, Any], verb: str, error: Exception) -> None:
    text = "the task %r with the key %r %s submitted, although its transaction has committed: %s"
    logging.getLogger("tenure").error(text, new["kind"], new["once_key"], verb, error)
