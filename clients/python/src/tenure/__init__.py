"""Client and workers for Tenure, a cluster that runs tasks and provides locks and a key-value store."""

from ._forms.values import register_type
from .aio import AsyncClient
from .attempts import Attempt, Fatal, Stopped, current
from .client import Client, Counter
from .errors import Conflict, Held, Invalid, Lost, NotFound, TaskFailed, TenureError, Unavailable
from .executor import Executor
from .kv import Change, Kv, Value
from .schedules import Schedule, Schedules
from .sessions import Guard, Session
from .submitted import Task
from .tasks import Call, TaskFunction, on_process_start, task
from .worker import Worker

__all__ = [
    "AsyncClient",
    "Attempt",
    "Call",
    "Change",
    "Client",
    "Conflict",
    "Counter",
    "Executor",
    "Fatal",
    "Guard",
    "Held",
    "Invalid",
    "Kv",
    "Lost",
    "NotFound",
    "Schedule",
    "Schedules",
    "Session",
    "Stopped",
    "Task",
    "TaskFailed",
    "TaskFunction",
    "TenureError",
    "Unavailable",
    "Value",
    "Worker",
    "current",
    "on_process_start",
    "register_type",
    "task",
]
