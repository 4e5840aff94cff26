"""Client and workers for Tenure, a fault-tolerant coordination service and task queue."""

from . import _defaults, txn
from ._attempt.steps import Steps as _Steps
from ._calls.retries import FOREVER, Retry
from ._calls.status import Progress, TaskState, TaskStatus
from ._defaults import default_client, set_default_client, using_client
from ._forms.codecs import register_type
from ._http import Transport as _Transport
from ._processes.hooks import on_process_stop
from ._submission.hooks import Submission, around_attempt, on_abort, on_submit, on_submitted
from ._workflows.local.task import SingleStep as _SingleStep
from .actors import Actor, ActorKind, ActorRow, Actors, ActorView, DeadLetter, Singleton
from .aio import AsyncActor, AsyncClient, AsyncSchedules
from .attempts import Attempt, current
from .batch.async_jobs import AsyncJob
from .batch.history import History, HistoryGap, PastTask
from .batch.hooks import Failure, Hook
from .batch.jobs import Job
from .batch.views import JobStatus, JobTask
from .client import Client
from .coordination.barriers import AsyncBarrier, AsyncPass, Barrier, Pass
from .coordination.counters import AsyncCounter, Counter
from .coordination.elections import AsyncElection, AsyncLeadership, Election, Leadership
from .coordination.groups import AsyncGroup, AsyncMembership, Group, GroupChange, Membership
from .coordination.guards import AsyncGuard, AsyncSession
from .coordination.once import AsyncOnce, Once
from .coordination.primitive import Holder
from .coordination.queues import AsyncQueue, AsyncQueueItem, Queue, QueueItem
from .coordination.registrations import AsyncRegistration, Registration
from .coordination.semaphores import AsyncSemaphore, Semaphore
from .errors import (
    ActorFailed,
    Conflict,
    Fatal,
    Held,
    Invalid,
    Lost,
    NotFound,
    Stopped,
    TaskFailed,
    TenureError,
    Unavailable,
)
from .executor import Executor
from .kv import AsyncKv, Change, Kv, Resync, SnapshotEnd, TxnResult, Value
from .schedule_sets import Deployment, ScheduleSet
from .schedules import Schedule, Schedules
from .sessions import Guard, Session
from .shards import (
    AsyncShard,
    AsyncShardMembership,
    AsyncShards,
    Shard,
    ShardHolder,
    ShardMembership,
    Shards,
    ShardSetRow,
)
from .steps.errors import ChildFailed, StepAborted, StepFailed, Suspended
from .steps.methods import StepRunner
from .steps.races import First, Started
from .steps.views import Step, StepChildren
from .submitted import Task
from .tasks import Call, TaskFunction, on_process_start, task
from .tasks import DefaultClient as _DefaultClient
from .worker import Worker

__version__ = "0.11.0"
_Transport.user_agent = f"tenure-python/{__version__}"

# The modules are layered, and `tasks` may not import `_defaults` from a higher layer. So its functions are set here.
_DefaultClient.submit, _DefaultClient.submit_async = _defaults.submit, _defaults.submit_async
_DefaultClient.is_default = _defaults.is_default

# A task function that is called directly has no worker to run its steps, and uses `SingleStep`. That class is in a
# higher layer than `Steps`, so it is set here, too.
_Steps.single = _SingleStep

__all__ = [
    "FOREVER",
    "Actor",
    "ActorFailed",
    "ActorKind",
    "ActorRow",
    "ActorView",
    "Actors",
    "AsyncActor",
    "AsyncBarrier",
    "AsyncClient",
    "AsyncCounter",
    "AsyncElection",
    "AsyncGroup",
    "AsyncGuard",
    "AsyncJob",
    "AsyncKv",
    "AsyncLeadership",
    "AsyncMembership",
    "AsyncOnce",
    "AsyncPass",
    "AsyncQueue",
    "AsyncQueueItem",
    "AsyncRegistration",
    "AsyncSchedules",
    "AsyncSemaphore",
    "AsyncSession",
    "AsyncShard",
    "AsyncShardMembership",
    "AsyncShards",
    "Attempt",
    "Barrier",
    "Call",
    "Change",
    "ChildFailed",
    "Client",
    "Conflict",
    "Counter",
    "DeadLetter",
    "Deployment",
    "Election",
    "Executor",
    "Failure",
    "Fatal",
    "First",
    "Group",
    "GroupChange",
    "Guard",
    "Held",
    "History",
    "HistoryGap",
    "Holder",
    "Hook",
    "Invalid",
    "Job",
    "JobStatus",
    "JobTask",
    "Kv",
    "Leadership",
    "Lost",
    "Membership",
    "NotFound",
    "Once",
    "Pass",
    "PastTask",
    "Progress",
    "Queue",
    "QueueItem",
    "Registration",
    "Resync",
    "Retry",
    "Schedule",
    "ScheduleSet",
    "Schedules",
    "Semaphore",
    "Session",
    "Shard",
    "ShardHolder",
    "ShardMembership",
    "ShardSetRow",
    "Shards",
    "Singleton",
    "SnapshotEnd",
    "Started",
    "Step",
    "StepAborted",
    "StepChildren",
    "StepFailed",
    "StepRunner",
    "Stopped",
    "Submission",
    "Suspended",
    "Task",
    "TaskFailed",
    "TaskFunction",
    "TaskState",
    "TaskStatus",
    "TenureError",
    "TxnResult",
    "Unavailable",
    "Value",
    "Worker",
    "around_attempt",
    "current",
    "default_client",
    "on_abort",
    "on_process_start",
    "on_process_stop",
    "on_submit",
    "on_submitted",
    "register_type",
    "set_default_client",
    "task",
    "txn",
    "using_client",
]
