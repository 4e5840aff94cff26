"""Workflows without a cluster, for tests. Nothing waits, and nothing is retried."""

from __future__ import annotations

import asyncio
import inspect
import logging
import traceback
import uuid
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextvars import copy_context
from typing import Any

from .._calls.describe import describe
from .._calls.retries import message_of
from .._calls.undo import describe_undo
from .._forms.fields import value_of
from .._forms.values import dumps
from ..attempts import CURRENT, Attempt, Fatal, Settling
from ..batch.hooks import Failure, NewHook
from ..batch.uploads import describe_member
from ..tasks import Call, TaskFunction, as_task
from ._records import Record
from ._workflow import Workflow
from .errors import Suspended

#: A function that returns the value of a coroutine.
Finish = Callable[[Awaitable[Any]], Any]


class LocalStore:
    """Ends each step at once. The effects of steps join those of the attempt."""

    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt
        #: The undo tasks with their descriptions, in the order of their steps.
        self.undos: list[tuple[Call[Any], Mapping[str, Any]]] = []

    def read(self) -> Iterable[Record]:
        return ()

    def add_undo(self, name: str, undo: Call[Any]) -> Record:
        self.undos.append((undo, describe_undo(undo)))
        return _record(name, "pending")

    def save(self, name: str, outcome: dict[str, Any]) -> Record:
        self._attempt.effects += outcome.get("effects", ())
        return _record(name, "failed" if "error" in outcome else "done", **outcome)

    def blame(self, name: str) -> None:
        """Do nothing, because these steps have no replay."""

    def wait(self, name: str, kind: str, end: dict[str, Any]) -> Record:
        has_signal = kind == "signal" and name in SIGNALS
        return _record(name, "done", output=SIGNALS[name]) if has_signal else _record(name, "elapsed")

    def add_children(
        self, name: str, calls: Sequence[Call[Any]], submitted: int, undo: Call[Any] | None, options: Mapping[str, Any]
    ) -> Record:
        if undo is not None:
            self.add_undo(name, undo)
        return _record(name, "done", ends=[_end_of(call, describe_member(call, (), options)) for call in calls])

    def children(self, record: Record) -> Iterable[Mapping[str, Any]]:
        ends: list[Mapping[str, Any]] = record["ends"]
        return ends


class SingleStep(Workflow):
    """One operation of a function that was called directly. Its stand-in outlasts the call, so it keeps no ending."""

    def __init__(self, attempt: Attempt) -> None:
        super().__init__(attempt, LocalStore(attempt), None, has_steps=False)

    def _end(self, error: BaseException) -> None:
        if isinstance(error, Suspended):
            raise Fatal(str(error)) from None


def run_call(call: Call[Any]) -> Any:
    """Run a call in this thread, and return its result as a client would get it."""
    return value_of(dumps(run_described(call, describe(call))).encode())


def run_described(call: Call[Any], new: Mapping[str, Any], finish: Finish | None = None) -> Any:
    """Run a described task once in this thread, with the arguments that a worker would get. A failure undoes steps."""
    function = _function_of(call)
    args, kwargs = function._arguments(new["payload_text"].encode())
    attempt = Attempt(
        task="t0",
        attempt="t0#1",
        fence=0,
        once_key=new.get("once_key") or uuid.uuid4().hex,
        kind=new["kind"],
        headers=new.get("headers", {}),
        resources=new.get("resources"),
    )
    store, context = LocalStore(attempt), copy_context()
    attempt._steps = Workflow(attempt, store, function.retry_on, has_steps=False)
    context.run(CURRENT.set, attempt)
    try:
        with Settling(attempt):
            result = context.run(function.function, *args, **kwargs)
            return context.run(finish or _finish, result) if inspect.isawaitable(result) else result
    except Suspended as pause:
        raise Fatal(str(pause)) from None
    except BaseException as error:
        _undo(store, finish)
        if "on_failure" in new and isinstance(error, Exception):
            _tell(new["on_failure"], _failure_of(new, error), finish)
        raise


def _function_of(call: Call[Any]) -> TaskFunction[Any, Any]:
    if isinstance(call.kind, str):
        raise TypeError(f"`{call.kind}` is only a name, and needs a cluster; use tenure.testing.cluster()")
    return as_task(call.kind)


def _finish(result: Awaitable[Any]) -> Any:
    async def wait() -> Any:
        return await result

    return asyncio.run(wait())


def _undo(store: LocalStore, finish: Finish | None) -> None:
    for call, new in reversed(store.undos):
        try:
            run_described(call, new, finish)
        except Exception:
            logging.getLogger("tenure").exception("the undo task `%s` has failed", new["kind"])


def _tell(hook: NewHook, failure: Failure, finish: Finish | None) -> None:
    try:
        run_described(hook.call, {"payload_text": dumps(failure), **hook}, finish)
    except Exception:
        logging.getLogger("tenure").exception("the hook `%s` has failed", hook["kind"])


def _failure_of(new: Mapping[str, Any], error: Exception) -> Failure:
    key = f", key {new['once_key']}" if new.get("once_key") and "#auto-" not in new["once_key"] else ""
    return Failure(
        text=f"task t0 ({new['kind']}{key}) failed: {message_of(error)}",
        schedule=None,
        job=None,
        task="t0",
        error=message_of(error),
        is_lost=False,
        failed=1,
        total=1,
        has_no_worker=False,
        kind=new["kind"],
        key=new.get("once_key"),
        input=new["payload_text"],
        input_base64=None,
        output=traceback.format_exc(),
        stderr=None,
        exit_code=None,
    )


def _end_of(call: Call[Any], new: Mapping[str, Any]) -> Mapping[str, Any]:
    """Run a child, and return its status."""
    _function_of(call)  # A mistake of the test is no failure of the child.
    child = {"id": "t0", "kind": new["kind"], "input": new["payload_text"]}
    try:
        return {**child, "state": "done", "output": dumps(run_described(call, new))}
    except Exception as error:
        return {**child, "state": "failed", "message": message_of(error), "output": traceback.format_exc()}


def _record(name: str, state: str, **fields: Any) -> Record:
    return {"name": name, "state": state, "is_reached": True, **fields}


#: The JSON texts of the signals that a test has given, by name.
SIGNALS: dict[str, str] = {}
