"""The defaults that the project of a framework, such as Django, gives to its process."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, ClassVar

if TYPE_CHECKING:
    from .._immediate import LocalRunner
    from ..submitted import Task
    from ..tasks import Call


class Project:
    """The project of this process. This class stands for none, and ``tenure.django`` installs a subclass."""

    current: ClassVar[Project]

    def zone(self) -> str | None:
        """Return the default time zone of the project's schedules."""
        return None

    def runner(self) -> LocalRunner | None:
        """Return the runner of the project's tasks if they run without a cluster."""
        return None

    def load_tasks(self) -> None:
        """Create all task functions that a worker of the project has."""

    def prefix(self) -> str:
        """Return the prefix of the project's task types."""
        return ""

    def submit_at_commit(self, call: Call[Any], options: Mapping[str, Any]) -> Task[Any] | None:
        """Defer a submission until the caller's transaction commits. Returns ``None`` outside a transaction."""
        return None


Project.current = Project()
