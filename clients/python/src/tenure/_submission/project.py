"""The defaults that the project of a framework, such as Django, gives to its process."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, ClassVar

if TYPE_CHECKING:
    from .._immediate import LocalRunner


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

    def notes(self, kinds: Iterable[str]) -> list[str]:
        """Return the warnings for the start of a worker that runs these task types."""
        return []


Project.current = Project()
