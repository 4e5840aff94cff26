"""The task that the option ``on_failure`` names."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .._calls.options import RunOptions, given
from .._forms.fields import check_options
from ..tasks import Call, TaskFunction
from .foreign import ForeignTask

if TYPE_CHECKING:
    from typing_extensions import Unpack


class Hook:
    """A task for ``on_failure``, with options of :meth:`tenure.Client.submit` such as ``needs``.

    A function or a task type receives a :class:`Failure`. A :class:`Call` receives its own arguments instead.
    """

    __module__ = "tenure.batch.hooks"

    def __init__(
        self, task: TaskFunction[Any, Any] | ForeignTask | str | Call[Any], /, **options: Unpack[RunOptions]
    ) -> None:
        check_options(options, RunOptions)
        self._task = task
        self._options = given(options)


class NewHook(dict[str, Any]):
    """The description of a hook. A run without a cluster also needs its call."""

    call: Call[Any]
