"""The cache of ended steps, and the reads that it saves."""

from __future__ import annotations

import unittest
from typing import Any
from unittest import mock
from urllib.parse import parse_qsl, urlsplit

from tenure._workflows import cache
from tenure._workflows.cache import Snapshot, StepCache
from tenure._workflows.cluster import ClusterStore

CHILD = {"id": "t2", "kind": "pack", "state": "done", "input": "1", "output": "2"}


def step(name: str, order: int | None = None, **fields: Any) -> dict[str, Any]:
    ending = {"state": "done", "end_order": order} if order else {"state": "pending"}
    return {"name": name, "is_reached": True, **ending, **fields}


def parent(order: int | None, job_id: int = 1, **fields: Any) -> dict[str, Any]:
    return step("all", order, children={"job": "t1/all", "job_id": job_id, "total": 1, **fields})


class Reads(unittest.TestCase):
    def setUp(self) -> None:
        self.cache = StepCache()
        self.answers: list[Any] = []
        self.queries: list[dict[str, str]] = []

    def send(self, method: str, path: str, *_: object, **__: object) -> Any:
        self.queries.append(dict(parse_qsl(urlsplit(path).query)))
        return mock.Mock(json=mock.Mock(side_effect=[self.answers.pop(0)]))

    def attempt(self) -> ClusterStore:
        return ClusterStore(mock.Mock(task="t1"), lambda: mock.Mock(send=self.send), self.cache)

    def read(self, *pages: Any, store: ClusterStore | None = None) -> dict[str, Any]:
        self.answers, self.queries = list(pages), []
        return {record["name"]: record for record in (store or self.attempt()).read()}

    def children(self, page: Any, record: dict[str, Any]) -> int:
        """Let a new attempt read the children of a step, and return the number of requests for them."""
        self.read(page, store=(store := self.attempt()))
        self.answers, self.queries = [{"tasks": [CHILD]}], []
        assert list(store.children(record)) == [CHILD]
        return len(self.queries)

    def test_a_partial_list_keeps_only_the_ended_steps(self) -> None:
        self.read({"steps": [step("a", 1), step("b"), step("early")], "cursor": "x"})
        assert self.queries == [{"since": "0"}]
        first = {"steps": [step("b", 2)], "cursor": "y", "is_partial": True, "next": "b"}
        found = self.read(first, {"steps": [step("c")], "cursor": "z"})
        assert found == {"a": step("a", 1), "b": step("b", 2), "c": step("c")}
        assert self.queries == [{"since": "x"}, {"since": "x", "after": "b"}]
        assert self.read({"steps": [], "cursor": "y", "is_partial": True}).keys() == {"a", "b"}
        assert self.queries == [{"since": "y"}]

    def test_a_whole_list_replaces_everything(self) -> None:
        self.read({"steps": [step("a", 1)], "cursor": "x"})
        assert self.read({"steps": [step("b", 1)], "cursor": "y", "is_partial": False}).keys() == {"b"}
        assert self.read({"steps": [], "cursor": "y", "is_partial": True}).keys() == {"b"}

    def test_the_reads_of_an_attempt_are_incremental_even_if_its_task_is_evicted(self) -> None:
        self.read({"steps": [step("a", 1)], "cursor": "x"}, store=(store := self.attempt()))
        self.cache.forget("t1")
        assert self.read({"steps": [], "cursor": "x", "is_partial": True}, store=store).keys() == {"a"}

    def test_small_children_need_no_request(self) -> None:
        record = parent(1, tasks=[CHILD])
        assert self.children({"steps": [record], "cursor": "x"}, record) == 0

    def test_large_children_are_read_once_for_each_run_of_their_step(self) -> None:
        unchanged = {"steps": [], "cursor": "x", "is_partial": True}
        assert self.children({"steps": [parent(None)], "cursor": "w"}, parent(None)) == 1
        assert self.children({"steps": [parent(1)], "cursor": "x"}, parent(1)) == 1
        assert self.children(unchanged, parent(1)) == 0
        assert self.children(unchanged, parent(1, job_id=2)) == 1
        assert self.children({"steps": [parent(1)], "cursor": "y"}, parent(1)) == 1


class Bounds(unittest.TestCase):
    def test_the_oldest_tasks_make_room_and_one_that_is_too_large_evicts_none(self) -> None:
        steps, small = StepCache(), Snapshot().updated("x", [parent(1)])
        with mock.patch.object(cache, "SIZE_MAX", 2 * small.size):
            for task in ("t1", "t2", "t1", "t3"):
                steps.put(task, small)
            steps.put("t4", Snapshot().updated("x", [step("a", 1, output="a" * cache.SIZE_MAX)]))
            steps.put_children("t3", small, parent(1), [CHILD])
        assert [steps.get(task).cursor for task in ("t1", "t2", "t3", "t4")] == ["x", "0", "x", "0"]
        assert small.ended["all"].children is None
