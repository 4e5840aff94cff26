"""A race keeps its winner across a deployment, or its task pauses."""

from __future__ import annotations

import itertools
import unittest
from contextlib import ExitStack
from typing import Any
from unittest import mock

import tenure.testing
from steps import cases, races
from steps.races import CASES, Case
from tenure._workflows import sequencer
from tenure._workflows.local.store import LocalStore
from tenure._workflows.local.task import Stuck

#: The branches of the old code. The first one wins.
OLD = ("step-quote", "limit")

#: Changes to the branches after the race was decided. Most would give the race to the limit.
CHANGES = [
    ("step-notice step-quote", "limit"),
    ("step-quote step-notice", "limit"),
    ("step-quote call-notice", "limit"),
    ("step-quote nap", "limit"),
    ("step-price", "limit"),
    ("step-quote", "step-notice limit"),
    ("step-quote", "limit-renamed"),
]

SHAPES = [
    {"join": join, "follower": follower, "has_checkpoint": has_checkpoint}
    for join, follower, has_checkpoint in itertools.product(
        ("cancel", "continue"), ("same", "own", "blocking"), (False, True)
    )
]


def pause_of(case: Case, workflow: Any = races.contest) -> str | None:
    CASES["local"] = case
    try:
        tenure.testing.run(workflow.with_args("local"))
    except Stuck as stuck:
        return str(stuck)
    return None


def without_requirements(read: Any) -> Any:
    """Return a method that reads steps as if they were stored before cluster version 12."""
    return lambda store: [{**step, "is_required": False} for step in read(store)]


class WithoutCluster(unittest.TestCase):
    def test_unchanged_code_keeps_the_winner(self) -> None:
        for shape in SHAPES:
            with self.subTest(**shape):
                assert (pause := pause_of(case := Case(OLD, OLD, **shape))) is None, pause
                assert {*case.winners} == {0} and case.ran == ["step-quote"], case

    def test_a_changed_branch_pauses_the_task_before_the_loser_wins_or_new_code_runs(self) -> None:
        for new, shape in itertools.product(CHANGES, SHAPES):
            with self.subTest(new=new, **shape):
                assert "`patched`" in (pause_of(case := Case(OLD, new, **shape)) or "")
                assert case.ran == ["step-quote"] and (new[0] == "step-price" or {*case.winners} == {0}), case

    def test_a_shortened_loser_pauses_the_task(self) -> None:
        for shape in SHAPES:
            with self.subTest(**shape):
                pause = pause_of(Case(("nap", "step-first limit"), ("nap", "step-first"), **shape)) or ""
                assert "`first` decides a race" in pause or "without reaching the stored step" in pause, pause

    def test_a_loser_that_continues_must_lose_each_of_its_races(self) -> None:
        case = Case(("step-one", "step-two"), ("step-one", "nap step-two"))
        assert "`limit` has lost a race to `step-two`" in (pause_of(case, races.relay_race) or "")
        assert {*case.winners} == {0}, case

    def test_a_race_that_need_not_be_repeated_still_holds_back_its_loser(self) -> None:
        with mock.patch.object(LocalStore, "read", without_requirements(LocalStore.read)):
            for new in (("step-notice step-quote", "limit"), ("step-price", "limit"), ("step-quote", "limit-renamed")):
                for join in ("cancel", "continue"):
                    assert (pause := pause_of(case := Case(OLD, new, join))) is None, pause
                    assert {*case.winners} == {0}, case
            pause = pause_of(Case(OLD, ("step-quote nap", "limit"))) or ""
        assert "`limit` has lost a race to `step-quote`" in pause and "`first`" in pause, pause

    def test_work_outside_of_steps_causes_no_pause(self) -> None:
        for join in ("cancel", "continue"):
            tenure.testing.run(races.busy_branches.with_args(join))

    def test_a_checkpoint_may_skip_a_race_whose_loser_continues(self) -> None:
        assert tenure.testing.run(races.resumed_before_limit.with_args()) == "elapsed"

    def test_a_checkpoint_may_give_an_open_race_an_earlier_winner(self) -> None:
        assert tenure.testing.run(races.resumed_within_race.with_args()) == "rested"

    def test_a_branch_may_reach_its_step_earlier_than_before(self) -> None:
        assert (pause := pause_of(Case(OLD, OLD), races.uneven_branches)) is None, pause

    def test_a_loser_without_an_outcome_begins_if_the_winner_is_slow(self) -> None:
        with mock.patch.object(sequencer, "DELAY_MAX", 0.05):
            assert tenure.testing.run(races.slow_winner.with_args()) == "quoted"


class WithCluster(cases.Base):
    @classmethod
    def connect(cls, stack: ExitStack) -> tenure.Client:
        return stack.enter_context(tenure.testing.cluster(races, slots=4))

    def test_the_cluster_keeps_the_losers_of_a_race(self) -> None:
        CASES["stored"] = case = Case(("step-quote", "limit"), ("step-quote", "limit"), follower="blocking")
        (task := self.client.submit(races.contest, "stored")).result(60)
        steps = self.client._http.send("GET", f"/v1/tasks/{task.id}/steps").json()["steps"]
        losers = {it["name"]: it["losers"] for it in steps if "losers" in it}
        assert losers == [{"step-quote": ["limit"]}, {"limit": ["step-quote"]}][case.winners[0]], steps
