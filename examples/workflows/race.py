"""A review that ends with the first of two signals, a child and a timer. After a day, it sends a reminder."""

from datetime import timedelta

import tenure
from _checks import TIMEOUT, asleep_at
from tenure import testing


@tenure.task
def review(cents: int) -> str:
    run = tenure.current()
    check = run.start("check", screen.with_args(cents))
    end = run.timer("end", timedelta(days=3))
    won = run.first("answer", "approve", "reject", check, end, timeout=timedelta(days=1))
    if won.name is None:
        # The step adds 1 to the counter `reminders`, which stands for sending a reminder.
        run.step("remind", run.add, "reminders")
        won = run.first("answer-2", "approve", "reject", check, end)
    return f"{won.name}: {won.value}"


@tenure.task
def screen(cents: int) -> str:
    if cents > 1000:
        tenure.current().sleep("inquiry", timedelta(days=7))
    return "harmless"


if __name__ == "__main__":
    with testing.cluster(review, screen) as client:
        small, rejected, reminded, forgotten = (client.submit(review, cents) for cents in (5, 2000, 3000, 4000))
        assert small.result(TIMEOUT) == "check: harmless"

        rejected.signal("reject", "too dear")
        assert rejected.result(TIMEOUT) == "reject: too dear"

        reminded.skip("answer")  # This check does not wait for a day.
        asleep_at(reminded, "answer-2")
        reminded.signal("approve", "Ada")
        assert reminded.result(TIMEOUT) == "approve: Ada"

        forgotten.skip("end")
        assert forgotten.result(TIMEOUT) == "end: None"
        assert client.counter("reminders").value == 1
