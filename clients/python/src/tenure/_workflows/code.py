"""One run of the code of a step, and the fields that store its outcome.

Suppose that a workflow calls ``step("pay", pay, order)``, and no outcome is stored for ``pay`` yet. The call
``pay(order)`` is the step's *code*. It may be blocking or ``async``, and may have a time limit. For each try,
``Workflow.step`` creates a :class:`CodeRun` and calls its ``run``. ``outcome`` then encodes the value or the error.

While the code runs, ``steps.within`` makes a ``RunningStep`` the current step. That object collects the code's effects,
the changes to keys and counters that are committed together with the step's value.

A ``Mistake`` is a wrong use of the API. It is raised to the caller, and is never stored as the outcome of the step.
The functions after the class detect further mistakes, before or after the code has run.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import logging
import sys
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from typing import Any, Optional

from .._attempt.state import state_of
from .._attempt.steps import RunningStep
from .._fork import ending_children
from .._forms.annotations import check_returned
from .._forms.arguments import Parameters
from .._forms.fields import value_of
from .._forms.values import dumps
from ..attempts import Attempt
from ..errors import Mistake
from ..tasks import task_of
from .failures import error_fields
from .records import VALUE_MAX
from .tries import OPTIONS

#: The value and the error of the code.
ValueAndError = tuple[Any, Optional[Exception]]


class CodeRun:
    """Runs code once, for at most ``timeout`` seconds."""

    def __init__(self, attempt: Attempt, name: str, code: Callable[[], Any], timeout: float | None) -> None:
        self._attempt = attempt
        self._code = code
        self._timeout = timeout
        self._began = time.monotonic()
        #: The number of imported modules, by which :meth:`outcome` finds the modules that the code has imported.
        self._module_count = len(sys.modules)
        self._thread: Future[ValueAndError] | None = None
        self._value: Any = None
        self.step = RunningStep(name)
        self.error: Exception | None = None
        self.has_timed_out = False

    @property
    def is_still_running(self) -> bool:
        """True if a thread is still in the code after the time limit."""
        return self._thread is not None and not self._thread.done()

    async def run(self, is_async: bool) -> None:
        """Run the code, and keep its value or its error. A :class:`Mistake` is raised instead."""
        try:
            with state_of(self._attempt).steps.within(self.step):
                if is_async:
                    self._value, self.error = await asyncio.wait_for(self._run_async(), self._timeout)
                else:
                    self._value, self.error = self._run_blocking()
        except asyncio.TimeoutError:  # The code's own errors are returned, so this is the step's time limit.
            self.has_timed_out = True
            self.error = TimeoutError(f"the step `{self.step.name}` has exceeded its time limit of {self._timeout:g} s")
        # The step remembers a mistake, so that it counts even if the code has caught it.
        if isinstance(mistake := self.step.mistake or self.error, Mistake):
            raise mistake
        if inspect.iscoroutine(self._value):
            self._value.close()
            raise Mistake(f"the code of the step `{self.step.name}` is `async`; run it with `await step_async(…)`")

    def outcome(self) -> dict[str, Any]:
        """Return the fields of the request that stores the outcome: the value or the error, effects and duration."""
        step = self.step
        took = {"took_ms": int((time.monotonic() - self._began) * 1000)}
        if self.error is None:
            result = {"output": _output_of(step.name, self._value, self._code)}
        else:
            result = error_fields(self.error)
        # `sys.modules` is in the order of the imports, so the new modules are at its end.
        if len(sys.modules) > self._module_count:
            _warn_of_imports(step.name, [*sys.modules][self._module_count :], "".join(result.values()))
        effects = {"effects": _effects_of(step)} if step.effects and self.error is None else {}
        return {**result, **effects, **took}

    def _run_blocking(self) -> ValueAndError:
        if self._timeout is None:
            return self._call_code()
        # The code runs in another thread, so that this thread can stop waiting for it at the time limit.
        thread = self._start_thread()
        if not wait([thread], self._timeout).done:
            raise asyncio.TimeoutError
        return thread.result()

    async def _run_async(self) -> ValueAndError:
        # A plain function may block, so it runs in a thread. It may still return an awaitable, as a lambda can.
        if inspect.iscoroutinefunction(self._code):
            value, error = self._call_code()
        elif self._timeout is None:
            value, error = await asyncio.to_thread(self._call_code)
        else:
            value, error = await asyncio.wrap_future(self._start_thread())
        try:
            if inspect.isawaitable(value):
                value = await value
        except Exception as raised:
            return None, raised
        return value, error

    def _call_code(self) -> ValueAndError:
        try:
            # The step is entered again here, because this thread may continue after `run` has left it on a timeout or
            # a cancellation. `ending_children` makes a process that the code has forked exit at the end of the block.
            with state_of(self._attempt).steps.within(self.step), ending_children():
                return self._code(), None
        except Exception as error:
            return None, error

    def _start_thread(self) -> Future[ValueAndError]:
        # A worker wraps `ThreadPoolExecutor.submit`, so that it can interrupt the call when the attempt must stop. The
        # code therefore runs in a pool instead of a plain thread. Each run has its own pool, because the wait in the
        # queue of a shared one would count towards the time limit.
        pool = ThreadPoolExecutor(1, thread_name_prefix="step")
        self._thread = pool.submit(copy_context().run, self._call_code)
        pool.shutdown(wait=False)
        return self._thread


def check_code(name: str, function: Any, kwargs: Mapping[str, Any], own: Mapping[str, Any]) -> None:
    """Reject options that would have no effect on a step.

    ``kwargs`` are the keyword arguments for the function, and ``own`` has the step's options from ``with_options``.
    """
    # In `step("pay", pay, retries=3)`, `retries` is an argument for `pay`. If `pay` has no such parameter, the caller
    # has meant the option of the step.
    for option in sorted(OPTIONS & kwargs.keys()):
        with suppress(ValueError):  # A built-in function may have no signature.
            if not Parameters(function).takes_name(option):
                raise Mistake(
                    f"the code of the step `{name}` takes no `{option}`; use with_options({option}=…).step(…)"
                )
    # The code is itself a task function. The options of its decorator do not apply when it runs as a step.
    if task := task_of(function):
        # These are the decorator's options. An option that it does not set is `None`.
        declared = {**task._declared, "retry_on": task.retry_on, "pause_on": task.pause_on or None}
        if ignored := ", ".join(option for option, it in declared.items() if it is not None and option not in own):
            remedy = "run it as a child with `call`, or give the step its own options with `with_options`"
            raise Mistake(f"the step `{name}` would run `{task.kind}` without the {ignored} of its decorator; {remedy}")


def is_wrong_call(code: partial[Any], error: Exception) -> bool:
    """Return true if the code of a step has raised an error because its function does not take the arguments."""
    if type(error) is not TypeError:
        return False
    try:
        signature = inspect.signature(code.func, follow_wrapped=False)
    except (TypeError, ValueError):  # A built-in function may have no signature.
        return False
    try:
        signature.bind(*code.args, **code.keywords)
    except TypeError:
        return True
    return False


def _output_of(name: str, value: Any, code: Callable[[], Any]) -> str:
    """Return the value of a step as the JSON text to store. Raises :class:`Mistake` if it cannot be stored."""
    try:
        output = "" if value is None else dumps(value)
        # Decode the value once, to make sure that later attempts can read it.
        value_of(output.encode())
        check_returned(value, code)
    except Exception as error:
        raise Mistake(f"the value of the step `{name}` cannot be stored: {error}") from error
    if (size := len(output.encode())) > VALUE_MAX:
        raise Mistake(
            f"the value of the step `{name}` has {size} bytes, and a step can have at most {VALUE_MAX >> 10} KiB; "
            "store it elsewhere and pass a reference"
        )
    return output


def _effects_of(step: RunningStep) -> Any:
    """Return a copy of the effects of a step. Raises :class:`Mistake` if they cannot be encoded as JSON."""
    try:
        return json.loads(json.dumps(step.effects))
    except Exception as error:
        raise Mistake(f"the effects of the step `{step.name}` cannot be sent: {error}") from error


def _warn_of_imports(name: str, modules: list[str], stored: str) -> None:
    """Warn if the stored outcome names a class from one of the ``modules`` that the step's code has imported.

    A later attempt skips the step, and so also its import. In a new process, the class may then be unknown.
    """
    for module in modules:
        # The stored JSON names a class by a string that begins with its module and a colon.
        if f'["{module}:' in stored:
            text = "the step `%s` imports `%s` and stores one of its classes; import it at the top, for later attempts"
            logging.getLogger("tenure").warning(text, name, module)
