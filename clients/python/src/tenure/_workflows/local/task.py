"""Tasks that run without a cluster in a single attempt: direct calls, and Django's immediate mode.

Suppose that a unit test calls a task's function directly, and the function calls a child. No worker exists, so
:class:`LocalTask` runs that child immediately in the same process, with its undo tasks and its hook. ``attempts.py``
builds on this for tests that need several attempts. All these tasks have the id ``t0``.

``LocalTask.run`` calls the function through ``_result``. The function's steps go to a ``Workflow``, as on a worker, but
its store is an ``EagerStore``. That store keeps the steps in memory, and calls ``_run_child`` for each child. If the
function has failed, ``run`` then runs the undo tasks and the hook.

A *spawned* task is one that the function starts without waiting for it. An ``EagerStore`` runs it immediately, too.
Only the subclass in ``attempts.py`` collects such tasks in ``_spawned``, which ``run`` runs last.

A *description*, called ``new`` in the code, is the JSON object with which a task would be submitted. A *fake* is a
function that a test has given in place of a child or an undo task.
"""

from __future__ import annotations

import inspect
import logging
import traceback
import uuid
from collections.abc import Callable, Mapping
from contextvars import copy_context
from dataclasses import dataclass, replace
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

from ..._attempt.context import CURRENT
from ..._attempt.host import NO_HOST
from ..._attempt.state import Assignment, state_of
from ..._calls.results import output_of
from ..._calls.retries import message_of
from ..._forms.released.inputs import Header, header_in
from ..._forms.values import dumps
from ...attempts import Attempt, Settling
from ...batch.hooks import Failure
from ...errors import Fatal
from ...steps.errors import Suspended
from ...tasks import Call, as_task
from ..records import Record
from ..workflow import Workflow
from .loop import Finish, finish_alone
from .store import Described, EagerStore


class Stuck(Fatal):
    """The task cannot finish here, for example because it pauses.

    On a cluster it would wait, and not fail. So its parents do not fail either, and nothing is undone.
    """


class NeedsCluster(TypeError):
    """A test has no function for a task. This does not count as a failure of the task's parent."""


@dataclass
class LocalTask:
    """A call with its description. It runs in this thread, with the arguments that a worker would get."""

    call: Call[Any]
    #: The description of the task, as it would be submitted to a node.
    new: Mapping[str, Any]
    #: Runs the coroutine of an ``async`` function to its end.
    finish: Finish = finish_alone
    #: True if another task has started this one, for example as the child or the undo task of a step. Only such a task
    #: can be replaced by a fake.
    is_of_step: bool = False
    #: For an undo task: the record of the step that it undoes.
    undone: Record | None = None

    def __post_init__(self) -> None:
        self._fake = FAKES.get(self.new["kind"]) if self.is_of_step else None
        self._function = None if isinstance(self.call.kind, str) else as_task(self.call.kind)
        if self._function is None and self._fake is None:
            remedy = "use tenure.testing.cluster()" + (" or tenure.testing.children()" if self.is_of_step else "")
            raise NeedsCluster(f"`{self.call.kind}` is only a name, and needs a cluster; {remedy}")
        self._retry_on = self._function.retry_on if self._function else None
        self._once_key = self.new.get("once_key") or uuid.uuid4().hex
        # The undo tasks, the steps and the spawned tasks that the function has left behind, by name. A ``Described`` is
        # a call with its description.
        self._undos: Mapping[str, Described] = {}
        self._steps: Mapping[str, Record] = {}
        self._spawned: Mapping[str, Described] = {}

    def run(self) -> Any:
        """Return the result. After a failure, the undo tasks and the hook run. The spawned tasks run last."""
        try:
            result = self._result()
        except (Stuck, NeedsCluster):
            raise
        except BaseException as error:
            # The steps are undone in reverse order.
            for name, (call, new) in reversed([*self._undos.items()]):
                self._run_after_failure(call, {"retries": UNDO_RETRIES, **new}, self._steps.get(name), is_undo=True)
            # The hook is a description that also carries its `call`. Its input describes the failure.
            if (hook := self.new.get("on_failure")) and isinstance(error, Exception):
                new = {"payload_text": dumps(_failure_of(self.new, error)), **hook}
                self._run_after_failure(hook.call, new, None, is_undo=False)
            self._run_spawned()
            raise
        self._run_spawned()
        return result

    def status(self) -> Mapping[str, Any]:
        """Run this task as a child. Return its status as a node would report it, with a result or a failure."""
        child = {"id": "t0", "kind": self.new["kind"], "input": self.new["payload_text"]}
        child["headers"] = self.new.get("headers", {})
        try:
            return {**child, "state": "done", "output": dumps(self.run())}
        except (Stuck, NeedsCluster):
            raise
        except Exception as error:
            return {**child, "state": "failed", "message": message_of(error), "output": traceback.format_exc()}

    def _result(self) -> Any:
        """Run the function in one attempt, and return its result. A suspension becomes :class:`Stuck`."""
        attempt = self._attempt(1)
        # Give the attempt its function, its input and a store for its steps, as a worker would.
        state_of(attempt).assign(NO_HOST, Assignment(self._function, self._input(), undoes=self._undoes()))
        store = EagerStore(_run_child, attempt.effects, self.undone)
        state_of(attempt).steps.workflow = Workflow(attempt, store, self._retry_on, has_steps=False)
        self._undos, self._steps = store.undos, store.steps
        try:
            # If a step has ended the attempt, ``Settling`` raises that exception, whatever the function does next.
            with Settling(attempt):
                result = self._enter(attempt)
                output_of(attempt, result)  # This refuses a result that a worker would refuse.
                return result
        except Suspended as ending:
            raise _stuck_at(ending) from ending.__cause__

    def _attempt(self, number: int, **fields: Any) -> Attempt:
        return Attempt(
            task="t0",
            attempt=f"t0#{number}",
            fence=0,
            once_key=self._once_key,
            kind=self.new["kind"],
            headers=self.new.get("headers", {}),
            resources=self.new.get("resources"),
            **fields,
        )

    def _input(self) -> tuple[bytes, Header | None]:
        """Return the task's input, and the header in which its submitter has named the arguments, if there is one."""
        return self.new["payload_text"].encode(), header_in(self.new.get("headers", {}), self.new["kind"])

    def _undoes(self) -> Mapping[str, str] | None:
        """For an undo task, return the task and the step that it undoes."""
        return {"task": "t0", "step": self.undone["name"]} if self.undone else None

    def _enter(self, attempt: Attempt) -> Any:
        """Call the function with ``attempt`` as the current attempt, and wait for its result if it is ``async``."""
        context = copy_context()
        context.run(CURRENT.set, attempt)
        result = context.run(self._bind_arguments(attempt))
        if inspect.isawaitable(result):
            return context.run(self.finish, state_of(attempt).steps.run_async(result))
        return result

    def _bind_arguments(self, attempt: Attempt) -> Callable[[], Any]:
        """Return the function, or the test's fake in its place, with the task's arguments."""
        if self._function is None:
            assert self._fake is not None
            return partial(self._fake, *self.call.args, **self.call.kwargs)
        args, kwargs = state_of(attempt).arguments()
        return partial(self._fake or self._function.function, *args, **kwargs)

    def _run_spawned(self) -> None:
        for call, new in self._spawned.values():
            status = replace(self, call=call, new=new, is_of_step=True, undone=None).status()
            if status["state"] != "done":
                logging.getLogger("tenure").error("the spawned task `%s` has failed: %s", new["kind"], status["output"])

    def _run_after_failure(
        self, call: Call[Any], new: Mapping[str, Any], undone: Record | None, *, is_undo: bool
    ) -> None:
        """Run an undo task or a hook. Its own failure is only logged."""
        try:
            replace(self, call=call, new=new, is_of_step=is_undo, undone=undone).run()
        except Exception:
            role = "undo task" if is_undo else "hook"
            logging.getLogger("tenure").exception("the %s `%s` has failed", role, new["kind"])


class SingleStep(Workflow):
    """The workflow for one operation, such as a step or a sleep, of a function that was called directly.

    A direct call has no attempt of its own. It uses a shared stand-in ``Attempt``, which outlasts the call. So an error
    must not be recorded as the end of that attempt, as ``Workflow._end`` would do.
    """

    def __init__(self, attempt: Attempt) -> None:
        store = _DIRECT.setdefault(attempt, EagerStore(_run_child, attempt.effects))
        super().__init__(attempt, store, None, has_steps=False)

    def _end(self, error: BaseException) -> None:
        # Called with the error that leaves an operation. No later attempt can resume a suspended function.
        if isinstance(error, Suspended) and error is not self.operations.cancellation:
            raise _stuck_at(error) from None


def _run_child(call: Call[Any], new: Mapping[str, Any]) -> Mapping[str, Any]:
    return LocalTask(call, new, is_of_step=True).status()


def _stuck_at(ending: Suspended) -> Stuck:
    return Stuck("`restart` needs a cluster or tenure.testing.run" if ending.restart else str(ending))


def _failure_of(new: Mapping[str, Any], error: Exception) -> Failure:
    """Return the input of the ``on_failure`` hook for this error."""
    # A key with `#auto-` was generated and not chosen by the user, so the text leaves it out.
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


#: The functions that a test has given in place of children and undo tasks, by kind.
FAKES: dict[str, Callable[..., Any]] = {}

#: The retries of the undo task of a step that has not chosen any (W7 in ``docs/internals/rules.md``).
UNDO_RETRIES = 100

#: The stores of direct calls, by their stand-ins.
_DIRECT: WeakKeyDictionary[Attempt, EagerStore] = WeakKeyDictionary()
