"""An export whose child restarts for each batch, and whose cleanup outlives it."""

from datetime import timedelta

import tenure
from _checks import TIMEOUT, asleep_at
from tenure import testing

ROWS, BATCH = range(250), 100
FILE: list[int] = []


@tenure.task
def export() -> tuple[int, str]:
    run = tenure.current()
    return run.call("copy", copy.with_args(0)), run.spawn("expire", expire.with_args())


@tenure.task
def copy(offset: int) -> int:
    run = tenure.current()
    copied = run.step("batch", copy_batch, offset)
    if copied == BATCH:
        run.restart(offset + copied)
    return offset + copied


def copy_batch(offset: int) -> int:
    FILE[offset:] = rows = ROWS[offset : offset + BATCH]
    return len(rows)


@tenure.task
def expire() -> None:
    run = tenure.current()
    run.sleep("download", timedelta(days=7))
    run.step("delete", FILE.clear)


if __name__ == "__main__":
    with testing.cluster(export, copy, expire) as client:
        count, id = client.submit(export).result(TIMEOUT)
        assert (count, FILE) == (250, [*ROWS])

        cleanup = client.task(id)
        asleep_at(cleanup, "download")
        cleanup.skip("download")  # This check does not wait for a week.
        cleanup.result(TIMEOUT)
        assert not FILE
