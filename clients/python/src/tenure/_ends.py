"""Waits for the ends of many tasks with one thread."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterable
from concurrent.futures import Future
from itertools import islice
from typing import Any

from ._fields import result_of
from ._fork import PerProcess
from ._http import Transport, escape
from .errors import TaskFailed, Unavailable


class Ends:
    """Sets the results of futures when their tasks end. Each process waits for its own futures."""

    def __init__(self, http: Transport) -> None:
        self.http = http
        self._watcher = PerProcess(lambda: _Watcher(http))

    def add(self, tasks: Iterable[tuple[str, Future[Any]]]) -> None:
        """Wait for these tasks. A future that is cancelled is forgotten."""
        self._watcher.get().add(tasks)


class _Watcher:
    """The futures of one process. Its thread lives only while there are any."""

    def __init__(self, http: Transport) -> None:
        self.http = http
        self._changed = threading.Condition()
        self._awaited: dict[str, list[Future[Any]]] = {}
        self._is_running = False

    def add(self, tasks: Iterable[tuple[str, Future[Any]]]) -> None:
        with self._changed:
            for id, future in tasks:
                self._awaited.setdefault(id, []).append(future)
            if self._awaited and not self._is_running:
                self._is_running = True
                threading.Thread(target=self._run, name="tenure-ends", daemon=True).start()
            self._changed.notify_all()

    def _run(self) -> None:
        failing: float | None = None
        while True:
            with self._changed:
                if not self._changed.wait_for(lambda: self._awaited, LINGER):
                    self._is_running = False
                    return
                first = {id: self._awaited.pop(id) for id in tuple(islice(self._awaited, WATCHED_MAX))}
                awaited = {id: futures for id, futures in first.items() if not all(one.cancelled() for one in futures)}
                # The others are watched in the next turn.
                self._awaited.update(awaited)
                ids = list(awaited)
            if not ids:
                continue
            begin = time.monotonic()
            try:
                self._look(ids, TURN)
                failing = None
            except Unavailable as error:
                failing = begin if failing is None else failing
                if time.monotonic() - failing < PATIENCE:
                    time.sleep(0.2)  # A node that restarts comes back, and the tasks go on without it.
                    continue
                failing = None
                for id in ids:
                    self._end(id, error)

    def _look(self, ids: list[str], wait: float) -> None:
        """End the futures of those tasks that have ended."""
        try:
            path = f"/v1/tasks?ended={','.join(map(escape, ids))}&wait={int(wait * 1000)}ms"
            page = self.http.send("GET", path, wait=wait, timeout=30.0).json()
            missing, ended = page["missing"], {view["id"]: view for view in page["tasks"]}
        except Unavailable:
            raise
        except Exception as error:
            if len(ids) == 1:
                return self._end(ids[0], error)
            # The error may concern a single task.
            for id in ids:
                self._look([id], 0.0)
            return None
        for id in missing:
            self._end(id, TaskFailed(f"{id}: its record has expired", task=id, state="lost"))
        for id, view in ended.items():
            try:
                self._end(id, None, result_of(view))
            except Exception as error:
                self._end(id, error)
        return None

    def _end(self, id: str, error: Exception | None, result: Any = None) -> None:
        with self._changed:
            futures = self._awaited.pop(id, [])
        for future in futures:
            if not future.running() and not future.set_running_or_notify_cancel():
                continue
            if error is None:
                future.set_result(result)
            else:
                future.set_exception(error)


#: Number of tasks whose ends are awaited together. The request names them in its path.
WATCHED_MAX = 500

#: Time in seconds that one request for the ends of tasks waits. New tasks are not seen before it ends.
TURN = 0.25

#: Time in seconds after which the futures fail if no node answers.
PATIENCE = 60.0

#: Time in seconds for which the thread waits for new tasks.
LINGER = 1.0
