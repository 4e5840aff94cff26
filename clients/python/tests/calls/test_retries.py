"""The errors that are retried, and the delay before the next attempt."""

from __future__ import annotations

import random
import time
import unittest
from datetime import datetime, timedelta
from email.utils import formatdate

import tenure.testing
from tenure._calls.retries import DELAY_MAX


@tenure.task(retry_on=OSError, retries=2, backoff=0.001)
def stumble(error: str) -> None:
    errors = {"named": ConnectionError(), "other": KeyError(), "asked": tenure.Retry(after="0")}
    raise errors[error]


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
