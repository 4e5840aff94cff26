"""The error of a failed step.

Each attempt builds the error from the stored record, even the attempt that has run the code, so all attempts see the
same error. It is a ``StepFailed`` that also inherits from the original class, so ``except ValueError`` still catches
it.

``error_fields`` stores an error, and ``failure_of`` rebuilds it. The rebuilt original is the *cause*.
``_with_class_of`` creates the combined error, whose class comes from ``_mixed``.
"""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from typing import Any

from .._calls.retries import members_of, message_of
from .._forms.exceptions import Detached, attributes_of, dump_error, instance_of, load_error
from ..steps.errors import StepFailed
from .records import Record, reading


def error_fields(error: Exception) -> dict[str, str]:
    """Return the fields that store an error: a message for people, and the detail for later attempts."""
    detail = dump_error(error)
    return {"error": message_of(error), **({"error_detail": detail} if detail else {})}


def failure_of(record: Record, raised: BaseException | None = None) -> StepFailed:
    """Return the error of a failed step. ``raised`` is the original error, whose tracebacks are copied."""
    remedy = f"run the step again with `tenure task resume TASK --step {record['name']} --rerun`"
    # `reading` pauses the task, with this advice, if the stored error cannot be decoded.
    with reading(record["name"], f"the error of the step `{record['name']}`", remedy):
        cause = load_error(record.get("error_detail"))
    failure = StepFailed(record["error"], step=record["name"])
    if cause is not None:
        failure = _with_class_of(cause, failure, record)
        failure.__cause__ = cause

    # A traceback is not stored, so only the attempt that has run the code can show one. Walk along both chains of
    # causes, and give each rebuilt error the traceback of its original.
    copy: BaseException | None = failure if cause is None else cause
    while copy is not None and raised is not None:
        copy.with_traceback(raised.__traceback__)
        copy, raised = copy.__cause__ or copy.__context__, raised.__cause__ or raised.__context__
    return failure


def _with_class_of(cause: BaseException, plain: StepFailed, record: Record) -> StepFailed:
    """Return a failure that also has the class and the attributes of its cause, or else its nearest usable base.

    For a group, such as the error of a ``TaskGroup``, that is the nearest class which all its members have.
    """
    # From here on, `cause` is the first member of a group. For any other error, `members_of` gives only that error.
    cause, *other_members = members_of(cause)

    # The result gets three layers of attributes: the plain failure's, the cause's, and the overrides.
    defaults = {name: value for name, value in vars(plain).items() if not hasattr(type(cause), name)}
    # Code that catches `StepFailed` relies on these attributes, so they override the attributes of the cause.
    overrides = {"message": plain.message, "step": plain.step, "_stored_text": plain.message, "_record": record}

    # Try the class of the cause, and then its bases. `instance_of` creates an error without calling `__init__`.
    for cls in type(cause).__mro__:
        is_usable = Exception in cls.__mro__ and not any(base.__name__ in _NEVER_INHERITED for base in cls.__mro__)
        if is_usable and all(isinstance(it, cls) for it in other_members):
            with suppress(Exception):  # A class may refuse subclasses.
                mixed: StepFailed = instance_of(
                    _mixed(cls), cause.args, {**defaults, **attributes_of(cause), **overrides}
                )
                return mixed
    return plain


class _Mixed(Detached):
    """The first base of each class that combines ``StepFailed`` with the class of an original error.

    ``Detached`` replaces methods such as ``__str__``, which may need attributes of the original that were not stored.
    It shows ``_stored_text`` instead.
    """

    #: The stored step, from which a pickled error is rebuilt.
    _record: Record

    # These hide properties of the other class.
    message = step = ""

    def __init__(self, *args: object) -> None:
        """Do nothing. pydantic makes its error by calling the class."""

    def __reduce__(self) -> tuple[Any, ...]:
        return failure_of, (self._record,)


@lru_cache(maxsize=1024)
def _mixed(cls: type) -> type:
    """Return a class that is named ``StepFailed``, and inherits from both ``StepFailed`` and ``cls``."""
    bases = (cls,) if issubclass(cls, StepFailed) else (StepFailed, cls)
    return type(StepFailed.__name__, (_Mixed, *bases), {"__module__": StepFailed.__module__})


#: The classes that the interpreter treats specially. A failure with one of them could end a loop.
_NEVER_INHERITED = ("StopIteration", "StopAsyncIteration")
