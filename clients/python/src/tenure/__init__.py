"""Client and workers for Tenure, a cluster that runs tasks and provides locks and a key-value store."""

from .aio import AsyncClient
from .client import Client, Counter, Guard, Session
from .errors import Conflict, Held, Invalid, Lost, NotFound, TaskFailed, TenureError, Unavailable
from .executor import Executor
from .kv import Change, Kv, Value
from .schedules import Schedule, Schedules
from .submitted import Task
from .tasks import Attempt, Fatal, Stopped, TaskFunction, current, task
from .worker import Worker

__all__ = [
    "AsyncClient",
    "Attempt",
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
    "task",
]
