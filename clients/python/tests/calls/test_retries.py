"""The errors that are retried, and the delay before the next attempt."""

from __future__ import annotations

import asyncio
import random
import sys
import time
import unittest
from datetime import datetime, timedelta
from email.utils import formatdate

import tenure.testing
from tenure._calls.retries import DELAY_MAX, message_of, verdict

if sys.version_info < (3, 11):
    from exceptiongroup import ExceptionGroup


@tenure.task(retry_on=OSError, retries=2, backoff=0.001)
def stumble(error: str) -> None:
    errors = {"named": ConnectionError(), "other": KeyError(), "asked": tenure.Retry(after="0")}
    raise errors[error]


async def decline() -> None:
    raise tenure.Fatal("no funds")


async def in_group(work) -> None:
    async with asyncio.TaskGroup() as group:
        group.create_task(work())


@tenure.task(retries=2, backoff=0.001)
async def pay() -> None:
    await in_group(lambda: tenure.current().step_async("charge", in_group, decline))


class Groups(unittest.TestCase):
    @unittest.skipUnless(hasattr(asyncio, "TaskGroup"), "task groups need Python 3.11")
    def test_a_fatal_error_in_a_task_group_is_stored_by_its_step_and_ends_the_task(self) -> None:
        with tenure.testing.cluster(pay) as client:
            task = client.submit(pay)
            self.assertRaisesRegex(tenure.TaskFailed, "no funds", task.result, 60)
            assert task.status()["attempts"] == 1
            assert [step.state for step in task.steps()] == ["failed"]

    def test_a_group_is_retried_if_each_member_would_be(self) -> None:
        for members, retry_on, expected in (
            ([KeyError(), OSError()], None, (True, None)),
            ([KeyError(), ExceptionGroup("inner", [tenure.Fatal("no")])], None, (False, None)),
            ([ConnectionError(), OSError()], (OSError,), (True, None)),
            ([KeyError(), OSError()], (OSError,), (False, None)),
            ([KeyError()], (ExceptionGroup,), (True, None)),
            ([tenure.Fatal("no")], (Exception,), (False, None)),
            ([tenure.Retry(after=2), OSError(), tenure.Retry(after=1)], (OSError,), (True, 2000)),
        ):
            assert verdict(ExceptionGroup("outer", members), retry_on) == expected, members

    def test_the_message_of_a_group_has_its_fatal_member_or_else_its_first(self) -> None:
        for last, end in ((tenure.Fatal("no funds"), ": no funds"), (KeyError(), ": OSError: full")):
            assert message_of(ExceptionGroup("outer", [OSError("full"), last])).endswith(end)


class Retries(unittest.TestCase):
    def test_only_named_errors_are_retried_and_a_delay_replaces_the_backoff(self) -> None:
        with tenure.testing.cluster(stumble) as client:
            for task, attempts in (
                (client.submit(stumble, "named"), 3),
                (client.submit("stumble", "other"), 1),
                (client.submit("stumble", "named"), 3),
                (client.submit(stumble, "asked", backoff=3000), 3),
            ):
                self.assertRaises(tenure.TaskFailed, task.result, 60)
                assert task.status()["attempts"] == attempts

    def test_a_delay_has_the_forms_of_python_and_of_http(self) -> None:
        hour = timedelta(hours=1)
        for after in (
            3600,
            hour,
            datetime.now().astimezone() + hour,
            " 3600",
            formatdate(time.time() + 3600, usegmt=True),
        ):
            assert 3500 < tenure.Retry(after=after).after <= 3600, after
        assert [tenure.Retry(after=after).after for after in (None, "soon", -1, "9" * 400)] == [
            None,
            None,
            0,
            DELAY_MAX,
        ]

    def test_a_damaged_header_is_no_error(self) -> None:
        for seed in range(2000):
            dice = random.Random(seed)
            text = dice.choice(["120", "Wed, 21 Oct 2015 07:28:00 GMT"])
            at = dice.randrange(len(text))
            text = text[:at] + dice.choice(["", "9" * 30, *" ,.:-²"]) + text[at + dice.randrange(9) :]
            assert 0 <= (tenure.Retry(after=text).after or 0) <= DELAY_MAX, seed
