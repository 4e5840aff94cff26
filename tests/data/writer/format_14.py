"""The content that is new in format 14."""

from contextlib import contextmanager

from .node import MONTH_MS, Attempt, until, waiting


def write_part(node, part):
    tasks = [write_tasks, write_hooks, write_lineages, write_retired_keys, write_limits, write_job, write_schedules]
    for write in [*tasks, write_steps, write_signals, write_pauses]:
        write(node, part)
    node.call(f"quota/{part}.", "PUT", quota_bytes=50 << 20)
    node.run(f"""actor call demo.account {part} '{{"deposit":1}}' --once first --keep 720h""")


@contextmanager
def standby(node, part):
    """Keep a task on standby, for at most a minute. That stage lasts only while a busy worker offers its kind."""
    desk, rivals = f"{part}.desk", [f"{part}.early", f"{part}.late"]
    node.call(f"limits/{desk}", "PUT", at_once=1)
    node.submit(f"{part}.busy")
    busy = Attempt(node, f"{part}.busy", *rivals)
    _, late = (node.submit(name, limits=[desk]) for name in rivals)
    until(lambda: "permit" not in node.call(f"tasks/{late}/explain")["placement"]["holds"])
    yield
    node.call(f"{busy.worker}/drain", "POST")
    busy.end("complete")


def write_tasks(node, part):
    node.submit(f"{part}.infer", resources={"gpus": 1})
    Attempt(node, f"{part}.infer", gpu_ids=["4", "5"]).end("fail", message="too hot", retry_after_ms=1)

    noisy = node.submit(f"{part}.noisy", kind="exec", payload={"command": ["sh", "-c", "echo why; exit 3"]}, retries=0)
    node.call(f"tasks/{noisy}?wait=30s")

    family = begin(node, f"{part}.family", once_key=f"{part}-family")
    family.step("children", "raise", total=1, first=1, tasks=[waiting(f"{part}.child")])
    family.end("suspend", name="raise")
    Attempt(node, f"{part}.child").end("complete")
    Attempt(node, f"{part}.family").end("complete")

    secret = begin(node, f"{part}.secret")
    secret.end("complete", output="1234")
    erase(node, secret.task["id"])

    # The standard time, so only the choice of it keeps this record from lingering.
    fail(begin(node, f"{part}.brief", keep_ms=3_600_000))


def write_hooks(node, part):
    node.submit(f"{part}.fragile", on_failure=waiting(f"{part}.page"))
    fail(begin(node, f"{part}.broken", on_failure=waiting(f"{part}.siren")))


def write_lineages(node, part):
    """Leave dead tasks whose successors wait, are done and have expired, or follow an erased one."""
    load = begin(node, f"{part}.load", once_key=f"{part}-load")
    for name in ["read", "parse"]:
        load.step("store", name, output="old")
    changes = {"priority": 5, "retries": 9, "headers": {"by": "ada"}, "needs": {"disk": None}, "tenant": "lab"}
    replay(node, fail(load), from_step="parse", changes=changes, resources={"licence": 0})

    done = replay(node, fail(begin(node, f"{part}.export")), changes={"keep_ms": 1})
    Attempt(node, f"{part}.export").end("complete")
    node.run(f"kv put {part}.exported {done}")
    until(lambda: not has_record(node, f"{part}.export", done))

    middle = replay(node, fail(begin(node, f"{part}.sync")))
    replay(node, fail(Attempt(node, f"{part}.sync")))
    erase(node, middle)


def write_retired_keys(node, part):
    """Retire two idempotency keys, and use the second one again. The key `NAME.key` has the first `step_key`."""
    failed = {}
    for name in [f"{part}.booking", f"{part}.rebooking"]:
        first = begin(node, name, once_key=name, keep_ms=1)
        node.run(f"kv put {name}.key {first.task['step_key']}")
        first.step("undo", "seat", task=waiting(f"{name}-undo"))
        first.step("store", "seat", output="booked")
        failed[name] = fail(first)
        Attempt(node, f"{name}-undo").end("complete")
    until(lambda: not any(has_record(node, name, task) for name, task in failed.items()))
    node.submit(f"{part}.rebooking", once_key=f"{part}.rebooking")


def write_limits(node, part):
    """Leave a task behind a limit, and one that collects permits with a claim."""
    left, right, day_ms = f"{part}.left", f"{part}.right", 24 * 3600 * 1000
    for rate in [left, right]:
        node.call(f"limits/{rate}", "PUT", starts=1, per_ms=day_ms)
    begin(node, f"{part}.spend-left", limits=[left]).end("complete")
    node.submit(f"{part}.collector", limits=[left, right])
    begin(node, f"{part}.spend-right", limits=[right]).end("complete")
    node.call(f"limits/{left}", "PUT", starts=10, per_ms=day_ms)
    node.submit(f"{part}.behind", limits=[left, right])


def write_job(node, part):
    name = f"{part}.batch"
    node.call(f"jobs/{name}", "PUT", settings={"keep_ms": MONTH_MS})
    node.call(f"jobs/{name}/tasks", first=1, tasks=[waiting(f"{name}-{text}") for text in "abc"])
    node.call(f"jobs/{name}/close", total=3)
    saved = Attempt(node, f"{name}-a")
    saved.end("complete", output="saved")
    node.call(f"jobs/{name}/deliver", tasks=[saved.task["id"]])
    failed = fail(Attempt(node, f"{name}-b"))
    node.call(f"jobs/{name}/settings", set={"is_paused": True, "priority": 7})
    node.call(f"jobs/{name}/retry", numbers=[2], tasks=[failed], changes={"headers": {"by": "ada"}})


def write_schedules(node, part):
    """Leave a changed schedule whose run has begun anew, and one whose hook tells of a run without a worker."""
    name = f"{part}.poll"
    node.call(f"schedules/{name}", "PUT", cron="@yearly", task=waiting(name))
    node.call(f"schedules/{name}/settings", set={"cron": "0 3 29 2 *", "options": {"priority": 4}})
    run = node.call(f"schedules/{name}/run", "POST")["id"]
    node.run(f"kv put {name} {run}")
    node.run(f"schedule pause {name}")
    first = Attempt(node, name)
    first.step("store", "page", output="1")
    first.end("suspend", name="", restart={"payload": "2", "headers": {"round": "two"}})

    name = f"{part}.orphan"
    node.call(f"schedules/{name}", "PUT", every_ms=1000, task=waiting(name), on_failure=waiting(f"{part}.call"))
    until(lambda: node.call(f"schedules/{name}").get("last_hook"))
    node.run(f"schedule pause {name}")


def write_steps(node, part):
    """Leave a task asleep until a race ends or a step may be tried again."""
    shop = begin(node, f"{part}.shop")
    shop.step("blame", "card")
    shop.step("store", "card", error="declined", error_detail="CardError")
    shop.step("store", "note", effects=[{"put": f"{part}.note", "value": "paid"}])
    shop.step("retry", "ship", tries=1, error="no van", pause_ms=MONTH_MS)
    node.call(f"tasks/{shop.task['id']}/signals/accept", value="gladly")
    shop.step("wait", "offer", of=["refuse", "accept"], **{"for": "signal"})
    shop.step("wait", "pickup", of=["fetched", "returned"], **{"for": "signal"})
    shop.end("suspend", name="pickup", also=["ship"], progress={"fraction": 0.5, "text": "packed"})


def write_signals(node, part):
    """Leave a queue with one taken signal and one that waits."""
    inbox = begin(node, f"{part}.inbox")
    path = f"tasks/{inbox.task['id']}/signals"
    node.call(f"{path}/open", value="early")
    for text in ["one", "two"]:
        node.call(f"{path}/mail/queue", id=text, value=text)
    inbox.step("wait", "first", of=["mail"], **{"for": "signal"})
    inbox.step("wait", "open", **{"for": "signal"})
    inbox.step("wait", "close", **{"for": "signal"})
    inbox.end("suspend", name="close")


def write_pauses(node, part):
    """Leave a task that needs a remedy, one at an unread signal, and one that has had each remedy."""

    def halt(attempt):
        attempt.step("store", "count", output="many")
        attempt.end("suspend", name="count", pause="not a number", needs_resume=True)

    halt(begin(node, f"{part}.halted"))

    unread = begin(node, f"{part}.unread")
    unread.step("wait", "size", **{"for": "signal"})
    node.call(f"tasks/{unread.task['id']}/signals/size", value="big")
    unread.end("suspend", name="size", pause="not a number", needs_resume=True)

    mended = node.submit(f"{part}.mended")
    of_step = [{"step": "count", "value": "3"}, {"step": "count", "rerun": True}]
    for remedy in [{"rerun": False}, *of_step, {"input": "4"}, {"restart": True}, {"result": "enough"}]:
        halt(Attempt(node, f"{part}.mended"))
        node.call(f"tasks/{mended}/resume", **remedy)


def begin(node, name, **fields):
    node.submit(name, **fields)
    return Attempt(node, name)


def fail(attempt):
    """Fail a task permanently, and return its id."""
    attempt.end("fail", message="no luck", retry=False)
    return attempt.task["id"]


def replay(node, task, **fields):
    return node.call("tasks:replay", tasks=[task], **fields)["tasks"][0]["replay"]


def erase(node, task):
    answer = node.call("tasks:erase", tasks=[task], wait_ms=30_000)
    assert answer["count"] == 1 and not answer["unreached"], answer


def has_record(node, kind, task):
    return any(row["id"] == task for row in node.call(f"tasks?kind={kind}")["tasks"])
