"""The requests that create a job and add its tasks.

A program that is run again must send exactly the same requests, so that the cluster recognises its job and resumes it.
This module is unrelated to the uploads of files for commands.

``calls_of`` turns the arguments of ``Job.add`` into calls, ``describe_member`` turns each call into the JSON of a new
task, and ``parts_of`` divides these tasks into *parts*, one for each request. ``sample_of`` and ``announced`` estimate
the size of the whole job, so that the cluster can reserve quota for it.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from itertools import islice
from typing import Any, TypedDict

from .._base.text import json_text
from .._calls.options import TaskOptions
from .._forms.fields import decoded, millis
from .._forms.identity import same_call
from .._forms.released.inputs import header_in
from .._submission.describe import describe, describe_hook, sent_fields
from ..tasks import Call, TaskFunction
from .hooks import OnFailure

#: The description of a new task.
NewTask = dict[str, Any]


class JobSettings(TypedDict, total=False):
    """The keyword arguments of :meth:`tenure.Job.configure`."""

    max_running: int | None
    max_failures: int | None
    keep: float | timedelta | None
    on_failure: OnFailure | None


class AddOptions(TaskOptions, JobSettings, total=False):
    """The keyword arguments of :meth:`tenure.Job.add`."""

    close: bool
    total: int | None
    after: str | Iterable[str] | None
    after_any: str | Iterable[str] | None


def describe_dependencies(options: AddOptions) -> dict[str, Any]:
    """Return the fields of a new job that name the jobs for which it waits."""
    after, after_any = (_names_of(names) for names in (options.get("after"), options.get("after_any")))
    if after and after_any:
        raise ValueError("give only one of `after` and `after_any`")
    # `any_end` is true for `after_any`: the job then waits for the others to end, with or without success.
    return {"after": after or after_any, "any_end": not after} if after or after_any else {}


def _names_of(jobs: str | Iterable[str] | None) -> list[str]:
    if jobs is None:
        return []
    names = list(jobs) if isinstance(jobs, Iterable) and not isinstance(jobs, str) else [jobs]
    if not all(isinstance(name, str) for name in names):
        raise TypeError("a job waits for other jobs by their names, as in `after=job.name`")
    return sorted(set(names))


def describe_settings(given: JobSettings) -> dict[str, Any]:
    """Return the change that sets the given settings, and clears those that are ``None``."""
    fields = {name: value for name, value in given.items() if name in ("max_running", "max_failures")}
    if "keep" in given:
        fields["keep_ms"] = None if given["keep"] is None else millis(given["keep"])
    if "on_failure" in given:
        fields["on_failure"] = None if given["on_failure"] is None else describe_hook(given["on_failure"])
    return {
        "set": {name: value for name, value in fields.items() if value is not None},
        "clear": [name for name, value in fields.items() if value is None],
    }


def signature_of(options: Mapping[str, Any]) -> str:
    """Return a hash of the task options that each run of the program must repeat, to resume the same job.

    It need not cover the task types and inputs, because the cluster compares these for each task.
    """
    shared = sent_fields({**options, "keep": None, "headers": None})
    shared.get("limits", []).sort()  # They may come from a set.
    return hashlib.sha256(json.dumps(shared, sort_keys=True).encode()).hexdigest()


def calls_of(kind: Any, inputs: Iterable[Any] | None) -> Iterator[Call[Any]]:
    """Yield the calls for the positional arguments of :meth:`tenure.Job.add`.

    In ``add(function, inputs)``, ``kind`` is the function or task type. In ``add(calls)``, it holds the calls.
    """
    items = kind if inputs is None else inputs
    if isinstance(items, (set, frozenset)):
        raise TypeError("a set's order differs between runs, so the job could not be resumed; use sorted(…)")
    if isinstance(items, (str, bytes, Mapping)) or not isinstance(items, Iterable):
        raise TypeError(f"{_USAGE}, not one `{type(items).__name__}`")
    for item in items:
        if inputs is None and not isinstance(item, Call):
            raise TypeError(f"{_USAGE}, not a list of `{type(item).__name__}` alone")
        yield item if inputs is None else Call(kind, [item])


def describe_member(call: Call[Any], options: Mapping[str, Any]) -> NewTask:
    """Return the description of a task of a job. The cluster compares its input byte by byte."""
    new = describe(call, options, "job")
    new.pop("keep_ms", None)  # Its record stays as long as the job.
    return new


def as_stored(task: NewTask, member: Mapping[str, Any], function: TaskFunction[Any, Any] | None) -> NewTask:
    """Return a task with the input of a job's ``member`` if that is another encoding of it, and otherwise unchanged."""
    stored, header = decoded(member, "input"), header_in(member.get("headers") or {}, task["kind"])
    is_same = same_call(stored, header, task["payload_text"], function._parameters if function else None)
    return {**task, "payload_text": stored.decode()} if is_same else task


def parts_of(tasks: Iterable[NewTask]) -> Iterator[list[NewTask]]:
    """Yield the tasks in parts that each fit into a request."""
    part: list[NewTask] = []
    size = 0
    for task in tasks:
        task_size = len(json_text(task).encode())
        if part and (len(part) == PART_TASKS or size + task_size > PART_BYTES):
            yield part
            part, size = [], 0
        part.append(task)
        size += task_size
    if part:
        yield part


def sample_of(tasks: Iterator[NewTask], options: AddOptions) -> tuple[list[NewTask], int | None]:
    """Take the first tasks from the iterator, and return them with the job's total number of tasks, if that is known.

    The size of this sample gives the estimate for the quota that the job reserves: see :func:`announced`.
    """
    if (total := options.get("total")) is not None:
        return list(islice(tasks, PART_TASKS)), total
    if options.get("close"):
        sample = list(tasks)
        return sample, len(sample)
    return list(islice(tasks, 1)), None


def announced(sample: Sequence[NewTask], total: int) -> dict[str, int]:
    """Return the fields by which the cluster reserves quota for ``total`` tasks like these."""
    return {"expected_tasks": total, "expected_bytes": sum(map(_quota_bytes, sample)) * total // max(len(sample), 1)}


def _quota_bytes(task: NewTask) -> int:
    """Return the quota that a task needs beyond the fixed amount for each task, in bytes.

    This is an upper estimate of the cluster's own formula, ``JobTask::weight`` in the Rust code.
    """
    size = len(task["payload_text"].encode())
    input_bytes = size + min(size, SUMMARY_MAX) + (UNPACKED_BYTES if size > PACKED_MAX else 0)

    names = ("kind", "needs", "tenant", "headers", "resources", "on_failure")
    option_bytes = len(json.dumps([task[name] for name in names if name in task]))

    # A `one_per` key counts like one more limit.
    limits = [*task.get("limits", ()), *filter(None, [task.get("one_per")])]
    limit_bytes = sum(PERMIT_BYTES + 2 * len(name.encode()) for name in limits) + (LIMITED_BYTES if limits else 0)
    return input_bytes + option_bytes + limit_bytes


_USAGE = "`add` takes a function and a list of inputs, or a list of calls"

#: The limits of one request: the number of tasks, and their size in bytes above which no further one is added.
PART_TASKS = 1000
PART_BYTES = 512 * 1024

#: Bytes of an input that the cluster stores a second time, for lists.
SUMMARY_MAX = 256

#: The largest input that the cluster stores in a compact form, and the additional bytes for a larger one.
PACKED_MAX = 4096
UNPACKED_BYTES = 1024

#: The additional bytes for a task with limits, and for each of them.
LIMITED_BYTES = 448
PERMIT_BYTES = 96
