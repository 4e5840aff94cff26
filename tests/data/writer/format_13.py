"""The content that is new in format 13."""

from datetime import UTC, datetime, timedelta

from .node import MONTH_MS, Attempt, waiting


def write_part(node, part):
    for write in [write_tasks, write_job, write_schedule, write_replayed_run, write_workflows]:
        write(node, part)


def write_tasks(node, part):
    options = {"backoff_max_ms": 7000, "jitter": "full", "survive_outage_ms": 90_000}
    node.submit(f"{part}.train", resources={"cpus": 2, "gpus": 1, "licence": 3}, headers={"request": "7f3a"}, **options)
    node.submit(f"{part}.pay", delivery="at-most-once")
    warned = node.submit(f"{part}.warned", resources={"gpus": 1})
    attempt = Attempt(node, f"{part}.warned", gpu_ids=["4"], defaults={f"{part}.warned": {"retries": 7}})
    attempt.end("complete", output="half", warning="cut short")
    node.call("tasks:acknowledge", tasks=[warned])
    command = {"command": ["head", "-c", "800000", "/dev/zero"], "short_result": True}
    large = node.submit(f"{part}.large", kind="exec", payload=command)
    node.call(f"tasks/{large}?wait=30s")
    node.submit(f"{part}.expired", keep_ms=1)
    Attempt(node, f"{part}.expired").end("complete")


def write_job(node, part):
    kind = f"{part}.frame"
    settings = {"max_running": 1, "max_failures": 2, "keep_ms": MONTH_MS, "on_failure": waiting(f"{part}.alert")}
    node.call(f"jobs/{part}", "PUT", signature="v1", expected_tasks=3, settings=settings)
    lines = [{"number": number, "text": text} for number, text in enumerate("abc", 1)]
    node.call(f"jobs/{part}/tasks", first=1, tasks=[waiting(f"{kind}-{text}") for text in "abc"], lines=lines)
    node.call(f"jobs/{part}/close", total=3)
    Attempt(node, f"{kind}-a").end("complete", output="drawn")
    Attempt(node, f"{kind}-b").end("fail", message="no light", retry=False)


def write_schedule(node, part):
    task, hook = waiting(f"{part}.report"), waiting(f"{part}.mail")
    node.call(f"schedules/{part}", "PUT", cron="@yearly", task=task, on_failure=hook)
    node.run(f"schedule run {part}")
    Attempt(node, f"{part}.report").end("fail", message="no space", retry=False)
    node.run(f"schedule pause {part}")


def write_replayed_run(node, part):
    """Leave the replay of a run asleep, and another run behind it."""
    name = f"{part}.audit"
    node.call(f"schedules/{name}", "PUT", cron="@yearly", task=waiting(name))
    node.run(f"schedule run {name}")
    dead = Attempt(node, name)
    dead.end("fail", message="no books", retry=False)
    node.call("tasks:replay", tasks=[dead.task["id"]])
    replay = Attempt(node, name)
    replay.step("wait", "books", timeout_ms=MONTH_MS, **{"for": "time"})
    replay.end("suspend", name="books")
    node.run(f"kv put {name} {node.call(f'schedules/{name}/run', 'POST')['id']}")
    node.run(f"schedule pause {name}")


def write_workflows(node, part):
    def begin(name):
        node.submit(f"{part}.{name}")
        return Attempt(node, f"{part}.{name}")

    order = begin("order")
    order.step("undo", "charge", task=waiting(f"{part}.refund"))
    order.step("store", "charge", output="paid", effects=[{"add": part, "by": 19}])
    order.step("store", "coupon", error="expired")
    order.step("wait", "grace", timeout_ms=MONTH_MS, **{"for": "time"})
    order.end("suspend", name="grace")
    node.call(f"tasks/{order.task['id']}/signals/approval", value="yes")

    parent = begin("parent")
    children = [waiting(f"{part}.tea"), waiting(f"{part}.cups")]
    parent.step("children", "pack", total=2, first=1, tasks=children, undo=waiting(f"{part}.unpack"))
    parent.end("suspend", name="pack")
    Attempt(node, f"{part}.tea").end("complete", output="packed")

    trip = begin("trip")
    for name in ["flight", "hotel", "car"]:
        trip.step("undo", name, task=waiting(f"{part}.{name}"))
        trip.step("store", name, output="booked")
    trip.end("fail", message="no visa", retry=False)
    Attempt(node, f"{part}.car").end("fail", message="closed", retry=False)

    dated = begin("dated")
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    dated.step("wait", "answer", until=tomorrow.isoformat(timespec="seconds"), **{"for": "signal"})
    dated.end("suspend", name="answer")

    paused = begin("paused")
    paused.step("store", "count", output="many")
    paused.end("suspend", name="count", pause="not a number")
