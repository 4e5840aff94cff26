"""A subscription that runs for years. Each month is a round of the same task, with new steps and new keys."""

from datetime import timedelta

import tenure
from _checks import TIMEOUT, asleep_at
from tenure import testing

PAYMENTS: dict[str, str] = {}


@tenure.task
def subscription(user: str, month: int = 1) -> int:
    run = tenure.current()
    run.step("charge", charge, user, undo=refund.with_args(run.key_of("charge")))
    if run.first("month", "cancel", timeout=timedelta(days=30)).name == "cancel":
        return month
    run.restart(user, month + 1)


def charge(user: str) -> None:
    PAYMENTS[tenure.current().step_key] = user


@tenure.task
def refund(key: str) -> None:
    PAYMENTS.pop(key, None)


if __name__ == "__main__":
    with testing.cluster(subscription, refund) as client:
        task = client.submit(subscription, "Ada", key="ada")
        for restarts in range(2):
            asleep_at(task, "month", restarts)
            task.skip("month")  # This check does not wait for 30 days.
        task.send("cancel")
        assert task.result(TIMEOUT) == 3
        assert list(PAYMENTS) == ["ada/charge", "ada/round-1/charge", "ada/round-2/charge"]
