"""Schedules that are declared in code.

An application lists its schedules in a :class:`ScheduleSet`. A *deployment* then adds, replaces and removes schedules
in the cluster until they match that list. A *run* is a task that a schedule has submitted.

Invariants:

* Only a deployment changes the cluster. Importing a set or starting a worker never does, so an old worker that restarts
  cannot undo a deployment.
* A deployment replaces and removes only schedules whose field ``app`` names its application, and those that it adopts.
* A deployment cancels or reports each run that the deployed code cannot run: see :mod:`._deployment.obsolete_runs`.
* Deployments of one application take turns under a lock. One that was interrupted is completed by running it again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, TypeVar
from weakref import WeakSet

from ._defaults import default_client
from ._deployment.changes import is_unchanged
from ._deployment.obsolete_runs import ObsoleteRuns
from ._forms.fields import check_options, span_of
from ._submission.describe import call_of
from ._submission.foreign import ForeignTask, adapt
from .client import Client
from .errors import Conflict
from .schedules import Schedule, ScheduleOptions, describe_schedule, with_project_zone
from .tasks import Call, as_task

if TYPE_CHECKING:
    from typing_extensions import Unpack

F = TypeVar("F", bound="Callable[[], object] | ForeignTask")


class ScheduleSet:
    """All schedules of the application ``app``. :meth:`deploy` makes the cluster's schedules match them.

    ::

        schedules = tenure.ScheduleSet("shop")
        schedules.add("nightly", backup.with_args("/srv"), cron="0 2 * * *")
    """

    def __init__(self, app: str) -> None:
        if not isinstance(app, str) or not 0 < len(app.encode()) <= APP_MAX:
            raise ValueError(f"the name of an application is a string of 1 to {APP_MAX} bytes, not {app!r}")
        self.app = app
        self._declared: dict[str, tuple[Call[Any], Mapping[str, Any]]] = {}
        DECLARED_SETS.add(self)

    def add(
        self, name: str, task: Call[Any] | Callable[[], object] | ForeignTask | str, **options: Unpack[ScheduleOptions]
    ) -> None:
        """Declare a schedule, with the options of :meth:`tenure.Client.schedule`. This sends no request.

        ``task`` is ``function.with_args(…)``, or a function or task type without arguments. Like all names of
        schedules, ``name`` must be unique in the cluster. In a Django project, ``tz`` defaults to ``TIME_ZONE``.
        """
        check_options(options, ScheduleOptions)
        # Build a request without a task and discard it, so that invalid options raise here and not at the deployment.
        describe_schedule({}, options)
        if name in self._declared:
            raise ValueError(f"`{self.app}` declares the schedule `{name}` twice; give each schedule its own name")
        call = call_of(task, (), {})
        _kind_of(call)  # Raises if this is not a task.
        self._declared[name] = call, options

    def periodic(self, name: str | None = None, **options: Unpack[ScheduleOptions]) -> Callable[[F], F]:
        """Return a decorator that calls :meth:`add`. Put it above ``@tenure.task``. ``name`` defaults to the type."""

        def declare(function: F) -> F:
            self.add(name or _kind_of(call_of(function, (), {})), function, **options)
            return function

        return declare

    def deploy(self, client: Client | None = None, *, adopt: bool = False, dry_run: bool = False) -> Deployment:
        """Add or replace the declared schedules, and remove the application's schedules that are not declared.

        If a declared name belongs to another application or to a schedule that was made by hand, this raises
        :class:`Conflict` and changes nothing. ``adopt`` takes over the ones that were made by hand. ``dry_run`` only
        returns what would happen. A paused schedule stays paused.

        A waiting run is cancelled if no task function of this process accepts its task type and input, because it would
        block the later runs of its schedule. If such a run may have begun its work, it stays, and a warning is logged.
        """
        client = client or default_client()
        wanted = self._definitions(client)
        if dry_run:
            plan = self._plan(client, wanted, adopt)
            runs = _obsolete_runs(client, plan, wanted)
            return replace(plan, cancelled=_cancel(runs, runs.keys(), dry_run=True))
        with client.lock(f"{self.app}#schedules", wait=LOCK_WAIT) as guard:
            plan = self._plan(client, wanted, adopt)
            # Removals come last, so that a definition which the cluster rejects leaves no work unscheduled.
            for name, new in wanted.items():
                guard.check()  # Raises if the lock has been lost.
                client.schedules._set(name, new)
            runs = _obsolete_runs(client, plan, wanted)
            # Runs are cancelled before their schedule is removed. If this deployment were interrupted in between, the
            # next one could not find them otherwise.
            cancelled = _cancel(runs, runs.keys())
            for name in plan.removed:
                guard.check()
                client.schedules.remove(name)
            # A schedule may have submitted another run just before its removal.
            cancelled += _cancel(runs, plan.removed)
        return replace(plan, cancelled=cancelled)

    def differences(self, client: Client | None = None) -> list[str]:
        """Describe each schedule that the cluster lacks, has in addition, or runs with another task type or timing."""
        found = {
            schedule.name: schedule
            for schedule in (client or default_client()).schedules.list()
            if schedule.app == self.app
        }
        lines = [f"`{name}` is deployed, but not declared" for name in found if name not in self._declared]
        for name, (call, options) in self._declared.items():
            if name not in found:
                lines.append(f"`{name}` is declared, but not deployed")
            elif not _matches(found[name], call, options):
                lines.append(f"`{name}` is deployed with another task type or timing")
        return sorted(lines)

    def _definitions(self, client: Client) -> dict[str, dict[str, Any]]:
        """Return the JSON that defines each declared schedule in the cluster, by its name."""
        # `_describe_schedule` takes the positional and the keyword arguments of `Client.schedule`.
        described = (
            client._describe_schedule((name, call), {**with_project_zone(options)})
            for name, (call, options) in self._declared.items()
        )
        return {name: {**new, "app": self.app} for name, new in described}

    def _plan(self, client: Client, wanted: Mapping[str, Any], adopt: bool) -> Deployment:
        """Return the changes to the schedules."""
        # The application that owns each schedule of the cluster, or `None` for a schedule that was made by hand.
        owners = {view["name"]: view.get("app") for view in client._http.rows("/v1/schedules", "schedules")}
        for name in sorted(owners.keys() & self._declared.keys()):
            if owners[name] is None and not adopt:
                hint = "rename the declared schedule, or take this one over with `--adopt` or `adopt=True`"
                raise Conflict(f"the schedule `{name}` was made or replaced by hand", code="conflict", hint=hint)
            if owners[name] not in (None, self.app):
                message = f"the schedule `{name}` belongs to the application `{owners[name]}`"
                raise Conflict(message, code="conflict", hint="rename the declared schedule, or remove the other one")
        replaced = sorted(wanted.keys() & owners.keys())
        return Deployment(
            added=tuple(sorted(wanted.keys() - owners.keys())),
            replaced=tuple(replaced),
            removed=tuple(name for name, app in owners.items() if app == self.app and name not in wanted),
            unchanged=tuple(name for name in replaced if is_unchanged(client._http, name, wanted[name])),
        )


@dataclass(frozen=True)
class Deployment:
    """The names of the schedules that :meth:`ScheduleSet.deploy` has affected."""

    added: tuple[str, ...]
    #: The schedules that existed before. They include the ones in ``unchanged``.
    replaced: tuple[str, ...]
    removed: tuple[str, ...]
    #: The schedules that already had their declared definitions.
    unchanged: tuple[str, ...] = field(default=(), compare=False)
    #: The runs that were cancelled because the deployed code cannot run them, as pairs of a schedule and a task id.
    cancelled: tuple[tuple[str, str], ...] = field(default=(), compare=False)


def _obsolete_runs(client: Client, plan: Deployment, wanted: Mapping[str, Any]) -> dict[str, ObsoleteRuns]:
    """Return, for each replaced or removed schedule, the finder of the runs that the deployed code cannot run."""
    # An unchanged schedule counts too: an interrupted deployment may have set it, and cancelled only some of its runs.
    return {name: ObsoleteRuns(client._http, name, wanted.get(name)) for name in (*plan.replaced, *plan.removed)}


def _cancel(
    runs: Mapping[str, ObsoleteRuns], names: Iterable[str], *, dry_run: bool = False
) -> tuple[tuple[str, str], ...]:
    """Cancel the obsolete runs of the schedules ``names``. Return pairs of a schedule and a task id."""
    return tuple((name, id) for name in names for id in runs[name].cancel(dry_run=dry_run))


def _kind_of(call: Call[Any]) -> str:
    """Return the task type of a call. ``call.kind`` is its name, a task function, or a task of another library."""
    if isinstance(call.kind, str):
        return call.kind
    return (adapted.function if (adapted := adapt(call.kind)) else as_task(call.kind)).kind


def _matches(schedule: Schedule, call: Call[Any], options: Mapping[str, Any]) -> bool:
    """Return true if a deployed schedule has the declared task type and timing."""
    new = describe_schedule({}, with_project_zone(options))
    declared = _kind_of(call), new.get("cron"), new.get("zone"), span_of(new.get("every_ms"))
    return declared == (schedule.kind, schedule.cron, schedule.tz, schedule.every)


#: The sets of this process.
DECLARED_SETS: WeakSet[ScheduleSet] = WeakSet()

#: The maximum length of the name of an application, in bytes.
APP_MAX = 256

#: Time in seconds for which a deployment waits for another one.
LOCK_WAIT = 60.0
