"""Client and workers for Tenure, a fault-tolerant coordination service and task queue."""

from ._attempt.steps import Steps as _Steps
from ._calls.retries import FOREVER, Retry
from ._forms.values import register_type
from ._submission.hooks import Submission, around_attempt, on_abort, on_submit, on_submitted
from ._workflows.local.task import SingleStep as _SingleStep
from .actors import Actor, ActorKind, ActorRow, Actors, ActorView, DeadLetter, Singleton
from .aio import AsyncClient
from .attempts import Attempt, current
from .batch.history import History, HistoryGap, PastTask
from .batch.hooks import Failure, Hook
from .batch.jobs import Job
from .batch.views import JobStatus, JobTask
from .client import Client, Counter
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
from .kv import Change, Kv, Value
from .schedules import Schedule, Schedules
from .sessions import Guard, Session
from .shards import Shard, ShardHolder, ShardMembership, Shards, ShardSetRow
from .steps.errors import ChildFailed, StepAborted, StepFailed, Suspended
from .steps.methods import StepRunner
from .steps.races import First, Started
from .steps.views import Step, StepChildren
from .submitted import Task
from .tasks import Call, TaskFunction, on_process_start, task
from .worker import Worker

# A function that is called directly has no worker to give it steps, and their engine lies above attempts.
_Steps.single = _SingleStep

__all__ = [
    "FOREVER",
    "Actor",
    "ActorFailed",
    "ActorKind",
    "ActorRow",
    "ActorView",
    "Actors",
    "AsyncClient",
    "Attempt",
    "Call",
    "Change",
    "ChildFailed",
    "Client",
    "Conflict",
    "Counter",
    "DeadLetter",
    "Executor",
    "Failure",
    "Fatal",
    "First",
    "Guard",
    "Held",
    "History",
    "HistoryGap",
    "Hook",
    "Invalid",
    "Job",
    "JobStatus",
    "JobTask",
    "Kv",
    "Lost",
    "NotFound",
    "PastTask",
    "Retry",
    "Schedule",
    "Schedules",
    "Session",
    "Shard",
    "ShardHolder",
    "ShardMembership",
    "ShardSetRow",
    "Shards",
    "Singleton",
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
    "TenureError",
    "Unavailable",
    "Value",
    "Worker",
    "around_attempt",
    "current",
    "on_abort",
    "on_process_start",
    "on_submit",
    "on_submitted",
    "register_type",
    "task",
]
