"""The threads in which a child runs plain functions.

A switch between threads costs more than a short function. So a thread that ends a job takes the next one, and their
outcomes leave together. Another thread is awake meanwhile, and takes over as soon as it gets the interpreter lock.

Invariants:

* There is a thread for each job.
* While a job or an outcome waits, a thread without a job has been woken. So neither waits for the end of a function.
* No other thread takes a job while the first one has none.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from queue import SimpleQueue
from typing import TYPE_CHECKING

from .job import Job
from .messages import Outcome
from .threads import DAEMON

if TYPE_CHECKING:
    #: The queue at which a thread sleeps. It also stands for that thread.
    Waker = SimpleQueue[None]


class JobExecutor:
    """Runs jobs with ``call``, and passes their outcomes to ``finish``."""

    def __init__(self, call: Callable[[Job], Outcome], finish: Callable[[list[Outcome]], None]) -> None:
        self._call = call
        self._finish = finish
        self._lock = threading.Lock()
        self._jobs: deque[Job] = deque()
        self._outcomes: list[Outcome] = []
        self._first: Waker = SimpleQueue()
        # Each thread is in one of these three.
        self._asleep = [self._first]
        self._woken: set[Waker] = set()
        self._busy: set[Waker] = set()
        self.is_closed = False

    def run(self) -> None:
        """Serve as the first thread, until :meth:`close`."""
        self._work(self._first)

    def add(self, job: Job) -> None:
        with self._lock:
            if len(self._jobs) == len(self._asleep) + len(self._woken):
                new: Waker = SimpleQueue()
                threading.Thread(target=self._work, args=(new,), name="tenure-task", daemon=DAEMON).start()
                self._asleep.append(new)
            self._jobs.append(job)
            self._wake_enough()

    def close(self) -> None:
        """Drop the jobs that have not begun, and let each thread end after its function."""
        with self._lock:
            self.is_closed = True
            self._jobs.clear()
            while self._asleep:
                self._wake(self._asleep[-1])

    def _work(self, own: Waker) -> None:
        while not self.is_closed or own in self._woken:
            own.get()
            job = self._next(own, [], may_wait=False)
            while job is not None:
                # If the next function crashes the process, an at-most-once task without a report is lost.
                job = self._next(own, [self._call(job)], may_wait=job.start.may_repeat)

    def _next(self, own: Waker, new: list[Outcome], *, may_wait: bool) -> Job | None:
        """Return the next job of a thread. The outcomes leave first, unless they may wait and a job follows."""
        with self._lock:
            self._outcomes += new
            job = self._take(own)
            if job is not None and may_wait:
                return job  # A thread that was woken for this job passes the outcomes on.
            outcomes, self._outcomes = self._outcomes, []
        if outcomes:
            self._finish(outcomes)
        return job

    # The caller of these methods holds the lock.

    def _take(self, own: Waker) -> Job | None:
        job = None
        self._woken.discard(own)
        if self._jobs and (own is self._first or self._first in self._busy):
            job = self._jobs.popleft()
            self._busy.add(own)
        else:
            self._busy.discard(own)
            self._asleep.append(own)
        self._wake_enough()
        return job

    def _wake_enough(self) -> None:
        """Wake as many threads as are busy. Their number thus doubles until all long functions have begun."""
        if self._first in self._busy:
            for _ in range(min(len(self._jobs), len(self._busy)) - len(self._woken)):
                self._wake(self._asleep[-1])
        elif self._jobs and self._first not in self._woken:
            self._wake(self._first)

    def _wake(self, thread: Waker) -> None:
        self._asleep.remove(thread)
        self._woken.add(thread)
        thread.put(None)
