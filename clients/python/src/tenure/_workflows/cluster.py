"""The store that keeps the steps of a task in the cluster, through the HTTP API.

The function's thread sends each request itself, on a persistent connection. Any node can serve the request, so it needs
neither the worker's supervisor nor its registration. Going through the supervisor would wake four more threads.

``Store`` in ``records.py`` describes the public methods. Most of them call ``_change_step``, and get back the step's
*record*, which is the JSON with which the cluster describes it. ``_send_until_answered`` does the retries.

A request that fails permanently ends the attempt. Failing the task would undo its steps, so the store usually raises
``Suspended``, which pauses the task. It raises ``Stopped`` if the attempt has lost its task, and ``Mistake`` if the
cluster refuses the step itself.

The *sources* of a wait are the signals and steps that can end it. A wait is *withdrawn* when the function has stopped
awaiting it. A ``Snapshot`` holds the ended steps that this process has already read, and its *cursor* lets a node
leave them out of the next response.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any

from .._attempt.state import state_of
from .._base.backoff import next_pause
from .._forms.fields import decoded
from .._forms.released.inputs import HEADER, own_headers
from .._http import Transport, escape, is_transient, with_query
from .._http.pages import pages
from .._submission.undo import describe_undo
from ..attempts import Attempt
from ..batch._uploads import describe_member, parts_of
from ..batch.jobs import PAGE
from ..errors import Conflict, Lost, Mistake, Stopped, TenureError, Unavailable
from ..steps.errors import Suspended
from ..tasks import Call
from .cache import Snapshot, StepCache
from .commands import with_whole_outputs
from .records import NewChild, Record, blamed, check_kind, has_ended, key_hash
from .task_requests import TaskRequests


class ClusterStore(TaskRequests):
    """Sends the requests of an attempt. ``connect`` returns the connections of this process."""

    def __init__(self, attempt: Attempt, connect: Callable[[], Transport], cache: StepCache) -> None:
        self._attempt = attempt
        self._connect = connect
        self._cache = cache
        #: The ended steps of the last read. They stay here if the cache evicts them during the attempt.
        self._snapshot = cache.get(attempt.task)
        self._path = f"/v1/tasks/{attempt.task}/steps"

    def read(self) -> Iterator[Record]:
        """Return all steps. If the node confirms the cached ones (``cache.py``), it sends only the others."""
        known = self._snapshot
        try:
            first, *others = self._step_pages(known.cursor)
        except TenureError as error:
            raise _pause_or_stop("", "the steps cannot be read", error) from None
        listed = {record["name"]: record for page in (first, *others) for record in page["steps"]}
        # A partial response leaves out the cached steps. Any other response replaces them.
        base = known if first.get("is_partial") else Snapshot()
        self._snapshot = base.updated(first["cursor"], listed.values()) if first.get("cursor") else Snapshot()
        self._cache.put(self._attempt.task, self._snapshot)
        yield from (step.record for name, step in base.ended.items() if name not in listed)
        yield from listed.values()

    def _step_pages(self, since: str) -> list[Any]:
        """Read all pages of the steps. ``since`` is the cursor of the cache."""
        return list(self._pages(self._path, {"since": since}))

    def _pages(self, path: str, query: Mapping[str, object]) -> Iterator[Any]:
        return pages(lambda after: self._send_until_answered("GET", with_query(path, {"after": after, **query}), None))

    def announce(self, name: str) -> None:
        # This records that the code of a step without an undo task is about to run. It has no request of its own, and
        # uses `blame`, which also records the step.
        body = {"fence": self._attempt.fence, "name": name}
        try:
            self._send_until_answered("POST", f"{self._path}/blame", body)
        except (Lost, Stopped):
            raise Stopped from None
        except TenureError:
            pass  # The obstacle is reported when the outcome is stored.

    def add_undo(self, name: str, undo: Call[Any]) -> Record:
        return self._change_step(name, "run", "undo", {"task": describe_undo(undo)})

    def save(self, name: str, outcome: dict[str, Any]) -> Record:
        return self._change_step(name, "run", "store", outcome)

    def retry(self, name: str, tries: int, error: str, pause_ms: int) -> Record:
        return self._change_step(name, "run", "retry", {"tries": tries, "error": error, "pause_ms": pause_ms})

    def blame(self, name: str) -> None:
        # This names the step that a replay runs again if the attempt fails now.
        with suppress(TenureError):
            body = {"fence": self._attempt.fence, "name": name}
            self._connect().send("POST", f"{self._path}/blame", body, repeatable=True)

    def wait(self, name: str, kind: str, end: dict[str, Any]) -> Record:
        return self._change_step(name, kind, "wait", {"for": "time" if kind == "sleep" else kind, **end})

    def win(self, name: str, losers: Sequence[str], *, is_open: bool) -> None:
        # A race is open if one of the losers may still return to the function, because its branch was not cancelled.
        body = {"fence": self._attempt.fence, "name": name, "losers": losers, "is_open_race": is_open}
        try:
            self._send_until_answered("POST", f"{self._path}/win", body)
        except TenureError as error:
            raise _pause_or_stop("", f"the race that the step `{name}` has won cannot be stored", error) from None

    def withdraw(self, record: Record, *, is_cancelled: bool) -> Record:
        # With this id, the cluster can tell whether an attempt before version 11 has queued the signal again.
        id = f"requeued-{key_hash(self._attempt.key_of(record['name']))}"
        fields = {"is_cancelled": True, "requeued_as": id} if is_cancelled else {}
        return self._change_step(record["name"], "signal", "withdraw", fields)

    def add_children(
        self, name: str, new: Sequence[NewChild], submitted: int, undo: Call[Any] | None, options: Mapping[str, Any]
    ) -> Record:
        # `submitted` children exist already. The others are sent in parts, each of which is one request.
        total, parts = submitted + len(new), parts_of(_describe_child(child, options) for child in new)
        # A step without children needs a request, too.
        first_part = next(parts, [])
        for part in chain([first_part], parts):
            body = {"total": total, "first": submitted + 1, "tasks": part}
            if undo is not None and not submitted:
                body["undo"] = describe_undo(undo)
            record = self._change_step(name, "children", "children", body)
            submitted += len(part)
        return record

    def children(self, record: Record) -> Iterator[Mapping[str, Any]]:
        step = self._snapshot.find(record)
        try:
            yield from step.children if step and step.children is not None else self._load_children(record)
        except TenureError as error:
            raise _pause_or_stop(record["name"], "the children cannot be read", error) from None

    def _load_children(self, record: Record) -> list[Mapping[str, Any]]:
        """Return the children of a step from the cheapest source.

        The record may list them all (``tasks``), or summarise a single child (``only``). Otherwise they are read from
        their job.
        """
        listed, only = record["children"].get("tasks"), record["children"].get("only")
        is_summary = listed is None and bool(only)
        members = listed or ([only] if is_summary else self._read_job_members(record["children"]))
        if not has_ended(record):
            return list(members)
        children = list(with_whole_outputs(self._connect(), members))
        # The children are cached if reading them took further requests. A summary is not cached, because it lacks
        # the input, which a `map` needs.
        if not is_summary and children != listed:
            self._cache.put_children(self._attempt.task, self._snapshot, record, children)
        return children

    def _read_job_members(self, children: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
        # The children form a job. Without children, there is no page to read.
        if children["total"]:
            query = {"id": children["job_id"], "limit": PAGE, "inputs": True}
            for page in self._pages(f"/v1/jobs/{escape(children['job'])}/tasks", query):
                yield from page["tasks"]

    def _get(self, path: str) -> Any:
        try:
            return self._send_until_answered("GET", path, None)
        except TenureError as error:
            raise _pause_or_stop("", "the steps cannot be read", error) from None

    def _change_step(self, name: str, kind: str, verb: str, fields: dict[str, Any]) -> Record:
        """Send a change of one step, and return its record."""
        try:
            body = {"fence": self._attempt.fence, "name": name, **fields}
            outcome_of = name if verb == "store" else None
            path = f"{self._path}/{verb}"
            record: Record = self._send_until_answered("POST", path, body, outcome_of=outcome_of)["step"]
        except TenureError as error:
            # Another process of the attempt may have used this name since the steps were read.
            if isinstance(error, Conflict):
                for known in self._get(with_query(self._path, {"name": name, "values": "false"}))["steps"]:
                    check_kind(known, kind)
            raise _error_for_failed_change(name, kind, error) from None
        return record

    def _send_until_answered(
        self, method: str, path: str, body: dict[str, Any] | None, *, outcome_of: str | None = None
    ) -> Any:
        """Send a request until a node responds, or until the attempt must stop.

        Giving up could lose the outcome of code that has already run. If the request stores the outcome of the step
        ``outcome_of``, it also waits while the cluster is full, because a pause would run the step's code again.
        """
        pause, internal_errors, has_warned = 0.0, 0, False
        while True:
            try:
                # `repeatable` allows another node to get the request even if the first may have applied it. `once`
                # tries each node only once, so that this loop can check between the rounds if the attempt must stop.
                return self._connect().send(method, path, body, repeatable=True, once=True).json()
            except TenureError as error:
                shortest, longest = PAUSE_MIN, PAUSE_MAX
                if outcome_of is not None and error.code == "quota":
                    if not has_warned:
                        logging.getLogger("tenure").warning("the step `%s` waits for free space: %s", outcome_of, error)
                    shortest, longest, internal_errors, has_warned = QUOTA_PAUSE_MIN, QUOTA_PAUSE_MAX, 0, True
                else:
                    # An outage is waited out. Other transient errors are retried only a few times.
                    if not isinstance(error, Unavailable):
                        internal_errors += 1
                    if not is_transient(error) or internal_errors > INTERNAL_ERRORS_MAX:
                        raise
            pause = next_pause(pause, shortest, longest)
            if self._attempt.stopped.wait(pause) or state_of(self._attempt).has_ended:
                raise Stopped


def _describe_child(child: NewChild, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the description of a child.

    In a replay, ``former`` is the child of the replayed task that this child continues. The new child gets exactly the
    same input, because the cluster compares the bytes.
    """
    new = describe_member(child.call, options)
    if child.former is None or (text := decoded(child.former, "input").decode()) == new["payload_text"]:
        return new
    # This header describes the bytes of the input, so it must come from the same child.
    header = {name: value for name, value in child.former.get("headers", {}).items() if name == HEADER}
    return {**new, "payload_text": text, "headers": {**own_headers(new.get("headers", {})), **header}}


def _error_for_failed_change(name: str, kind: str, error: TenureError) -> BaseException:
    """Return the error that ends an attempt whose change has failed. Only a refusal of the step itself is a mistake."""
    if isinstance(error, (Lost, Stopped)) or is_transient(error) or error.code in ("quota", "unauthorized", "config"):
        return _pause_or_stop(blamed(name, kind), f"the step `{name}` cannot be stored", error)
    if kind == "children" and isinstance(error, Conflict):
        return Suspended(name, f"the step `{name}` was refused: {error}")  # It has had other children before.
    mistake = Mistake(f"the step `{name}` was refused: {error}")
    mistake.is_out_of_steps = error._reason == "too-many-steps"
    return mistake


def _pause_or_stop(name: str, trouble: str, error: TenureError) -> BaseException:
    """Return a pause for an error that is not the task's fault. A failure could undo the task's steps.

    ``name`` is the step that the pause names, or empty if it names none. An attempt that has lost its task or must stop
    gets ``Stopped`` instead.
    """
    return Stopped() if isinstance(error, (Lost, Stopped)) else Suspended(name, f"{trouble}: {error}")


#: The first and the longest pause in seconds before a request is sent again.
PAUSE_MIN = 0.02
PAUSE_MAX = 0.5

#: The first and the longest pause in seconds while the quota is used up. They are longer, because the cluster writes
#: each refused value to its log.
QUOTA_PAUSE_MIN = 0.25
QUOTA_PAUSE_MAX = 5.0

#: The number of repetitions of a request that has met an internal error.
INTERNAL_ERRORS_MAX = 5
