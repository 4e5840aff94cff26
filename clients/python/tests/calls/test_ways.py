"""Every option through every way to create a task. The table of the manual has the expected results."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from datetime import datetime, timedelta, timezone
from typing import Any, NamedTuple
from unittest import TestCase

from real_cluster import TESTS, RealCluster

import tenure
from tenure._calls.options import FIELDS
from tenure._submission.describe import sent_fields
from tenure.batch._uploads import announced
from tenure.errors import Mistake

from .test_options import properties

PAGE = (TESTS.parents[2] / "docs/reference/options.md").read_text()
HEAD, _, *ROWS = ([cell.strip(" `") for cell in line.split("|")[1:-1]] for line in PAGE.split("\n\n")[2].splitlines())
TABLE = [dict(zip(HEAD, row)) for row in ROWS]

SPAN, DATE = timedelta(hours=2), datetime.now(timezone.utc) + timedelta(days=1)


class Sample(NamedTuple):
    """A value for Python and for the flag, and the field of a task that shows it with this text."""

    value: Any
    word: str | None
    field: str
    shown: str


def samples(kind: str, session: str) -> dict[str, Sample]:
    spans = ("backoff_max_ms", "timeout_ms", "keep_ms", "survive_outage_ms")
    return {
        **{field: Sample(SPAN, "2h", field, "7200000") for field in spans},
        **{field: Sample(7, "7", field, "7") for field in ("retries", "priority")},
        **{
            field: Sample(f"my-{kind}", f"my-{kind}", field, "my-")
            for field in ("tenant", "limits", "one_per", "once_key")
        },
        **{field: Sample({"a": "b"}, "a=b", field, '"a": "b"') for field in ("needs", "headers")},
        **{field: Sample("t1", "t1", "after", '"t1"') for field in ("after", "any_end")},
        "backoff_ms": Sample(7, "7s", "backoff_ms", "7000"),
        "jitter": Sample("full", "full", "jitter", "full"),
        "delivery": Sample(True, None, "delivery", "at-most-once"),
        "resources": Sample({"seats": 2}, "seats=2", "resources", '"seats": 2'),
        "on_failure": Sample(tenure.Hook("alert"), "alert", "on_failure", "alert"),
        "start_in_ms": Sample(SPAN, "2h", "start", "true"),
        "start_at": Sample(DATE, DATE.isoformat(), "start", "true"),
        "deadline_in_ms": Sample(SPAN, "2h", "deadline_at", "T"),
        "deadline_at": Sample(DATE, DATE.isoformat(), "deadline_at", "T"),
        "attached_to": Sample(session, None, "attached_to", session),
    }


class Table(TestCase):
    def test_it_has_each_option(self) -> None:
        others = {"kind", "payload", "payload_text", "payload_base64", "queue", "module"}
        assert {row["HTTP"] for row in TABLE} == properties("NewTask") - others
        assert {row["Python"] for row in TABLE} == FIELDS.keys()

    def test_a_job_reserves_room_for_the_hooks_of_its_tasks(self) -> None:
        task = {"kind": "a", "payload_text": "", "on_failure": {"kind": "b", "payload_text": "x" * 5000}}
        assert announced([task], 2)["expected_bytes"] > 10_000


class Ways(RealCluster):
    """A way creates a task of a new kind, which no worker runs."""

    def setUp(self) -> None:
        super().setUp()
        assert self.client.submit("awaited").id == "t1"
        self.session = self.stack.enter_context(self.client.session(ttl=60)).id

    def check(
        self, way: str, create: Callable[[str, Any], object], form: Callable[[Mapping[str, str], Sample], Any]
    ) -> None:
        for row in TABLE:
            kind, expected = f"{way}-{row['HTTP']}", row[way.partition(".")[0]]
            sample = samples(kind, self.session)[row["HTTP"]]
            if (option := form(row, sample)) is None:
                continue
            if row["HTTP"] == "limits":
                self.tenure("limit", "set", f"my-{kind}", "--at-once", "9")
            if expected == "HTTP":
                expected = "yes" if self.id().endswith("http") else "no"
            with self.subTest(kind):
                try:
                    create(kind, option)
                except (tenure.Invalid, TypeError, Mistake, Refused) as error:
                    assert expected == ("owner" if kind == "child-keep_ms" and type(error) is Mistake else "no"), error
                else:
                    task = self.newest(kind)
                    found = "yes" if sample.shown in json.dumps(task.get(sample.field)) else "reset"
                    assert expected in (found, "owner"), task

    def send(self, method: str, path: str, body: Any = None) -> Any:
        return self.client._http.send(method, f"/v1/{path}", body, repeatable=False).json()

    def newest(self, kind: str) -> dict[str, Any]:
        self.until(lambda: list(self.client.tasks(kind=kind)))
        path = f"tasks/t{max(int(task['id'][1:]) for task in self.client.tasks(kind=kind))}"
        task = self.send("GET", path)
        starts_later = (task.get("not_before_ms") or 0) > task["submitted_ms"] + 60_000
        return {**task, **task["options"], **self.send("GET", f"{path}/input"), "start": starts_later}

    def test_http(self) -> None:
        worker = (
            "workers/" + self.send("POST", "workers", {"kinds": ["parent"], "ttl_ms": 60_000, "slots": 100})["worker"]
        )

        def new(kind: str, fields: Any) -> dict[str, Any]:
            return {"kind": kind, "queue": True, **fields}

        def submit(kind: str, fields: Any) -> Any:
            return self.send("POST", "tasks", new(kind, fields))["id"]

        def schedule(kind: str, fields: Any) -> None:
            self.send("PUT", f"schedules/{kind}", {"every_ms": 10**9, "overlap": "parallel", "task": new(kind, fields)})
            self.client.schedules.run(kind)

        def job(kind: str, fields: Any) -> None:
            self.send("PUT", f"jobs/{kind}", {})
            self.send("POST", f"jobs/{kind}/tasks", {"first": 1, "tasks": [new(kind, fields)]})

        def retry(kind: str, fields: Any) -> None:
            job(kind, fields)
            self.client.task(self.newest(kind)["id"]).cancel()
            assert self.send("POST", f"jobs/{kind}/retry", {})["retried"] == 1

        def replay(kind: str, fields: Any) -> None:
            cause = submit("cause", {"deadline_in_ms": 1})
            # It dies of its deadline if it waits for a task already, and otherwise with another task.
            dead = submit(kind, {**fields, **({"deadline_in_ms": 1} if "after" in fields else {"after": [cause]})})
            for task in (cause, dead):
                self.assertRaises(tenure.TaskFailed, self.client.result, task, 60)
            self.send("POST", "tasks:replay", {"tasks": [cause, dead]})
            assert self.newest(kind)["id"] != dead

        def in_attempt(path: str, body: Any, fails: bool = True) -> None:
            parent = submit("parent", {})
            (polled,) = self.send("POST", f"{worker}/poll", {"wait_ms": 20_000})["tasks"]
            attempt = {"attempt": polled["attempt"], "fence": polled["fence"]}
            verb, end = "fail", {"message": "no", "retry": False}
            try:
                self.send("POST", path.format(parent), {"fence": polled["fence"], **body})
                if not fails:
                    verb, end = "suspend", {"name": "a"}
            finally:
                self.send("POST", f"{worker}/{verb}", {**attempt, **end})

        def child(kind: str, fields: Any) -> None:
            part = {"name": "a", "total": 1, "first": 1, "tasks": [new(kind, fields)]}
            in_attempt("tasks/{}/steps/children", part, fails=False)

        ways: dict[str, Callable[..., object]] = {
            **{way.__name__: way for way in (submit, schedule, job, child, replay, retry)},
            "undo.step": lambda *task: in_attempt("tasks/{}/steps/undo", {"name": "a", "task": new(*task)}),
            "undo.attempt": lambda *task: in_attempt(f"{worker}/undo", {"task": new(*task)}),
            "hook": lambda *task: submit("late", {"deadline_in_ms": 1, "on_failure": new(*task)}),
        }
        for way, create in ways.items():
            self.check(way, create, lambda row, sample: sent_fields({row["Python"]: sample.value}))

    def test_python(self) -> None:
        client, actions = self.client, []
        parent = tenure.task(name="parent", retries=0)(lambda number: actions[number]())
        self.stack.enter_context(tenure.testing._running(tenure.Worker([parent], client=client)))

        def in_attempt(action: Callable[[tenure.Attempt], object]) -> None:
            ended: Future[BaseException | None] = Future()

            def run() -> None:
                try:
                    action(tenure.current())
                except BaseException as error:
                    # A step ends its attempt to wait for a child, or because of an error.
                    ended.set_result(error if isinstance(error, Exception) else error.__context__)
                    raise
                ended.set_result(None)
                raise tenure.Fatal("its undo task shall run")

            actions.append(run)
            client.submit(parent, len(actions) - 1)
            if error := ended.result(60):
                raise error

        def marked(kind: str, options: Any) -> Any:
            return tenure.task(name=kind, **options)(lambda: 0).with_args()

        def schedule(kind: str, options: Any) -> None:
            client.schedules.run(client.schedule(kind, kind, every=SPAN, overlap="parallel", **options).name)

        def map(kind: str, options: Any) -> None:
            executor = tenure.Executor(client=client, **options)
            self.stack.callback(executor.shutdown, cancel_futures=True)
            executor.submit(kind)

        def hook(kind: str, options: Any) -> None:
            client.submit("late", deadline=timedelta(milliseconds=1), on_failure=tenure.Hook(kind, **options))

        ways: dict[str, Callable[..., object]] = {
            **{way.__name__: way for way in (map, schedule, hook)},
            "submit": lambda kind, options: client.submit(kind, **options),
            "job": lambda kind, options: client.job(kind).add(kind, [1], **options),
            "child": lambda kind, options: in_attempt(lambda run: run.map("a", kind, [1], **options)),
            "undo.attempt": lambda kind, options: in_attempt(lambda run: run.undo(kind, **options)),
            "undo.decorator": lambda *task: in_attempt(lambda run: run.undo(marked(*task))),
            "undo.step": lambda *task: in_attempt(lambda run: run.step("a", int, undo=marked(*task))),
        }
        for way, create in ways.items():
            self.check(way, create, lambda row, sample: {row["Python"]: sample.value})

    def test_keep_on_a_child_is_refused(self) -> None:
        child = tenure.task(name="child")(lambda number: number)
        parent = tenure.task(name="parent")(lambda: tenure.current().map("a", child, [1], keep=60))
        self.assertRaisesRegex(Mistake, "cannot have `keep`", parent)

    def test_the_command_line(self) -> None:
        (self.folder / "lines").write_text("1\n")

        def start(*words: str) -> subprocess.Popen[bytes]:
            command = [os.environ["TENURE_BINARY"], *words, "--queue"]
            process = subprocess.Popen(command, cwd=self.folder, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
            self.stack.callback(self.stack.enter_context(process).kill)
            return process

        def finish(process: subprocess.Popen[bytes]) -> None:
            _, said = process.communicate(timeout=60)
            if process.returncode:
                raise Refused(said)

        def map(kind: str, flags: list[str]) -> None:
            process = start("map", "--kind", kind, "--input", "lines", *flags)
            self.until(lambda: process.poll() is not None or list(self.client.tasks(kind=kind)))
            if process.returncode is not None:
                finish(process)

        def schedule(kind: str, flags: list[str]) -> None:
            finish(start("schedule", "add", kind, "--kind", kind, "--every", "2h", "--overlap", "parallel", *flags))
            self.client.schedules.run(kind)

        def flags_of(row: Mapping[str, str], sample: Sample) -> list[str] | None:
            return [*filter(None, [row["flag"], sample.word])] or None

        def hook(kind: str, flags: list[str]) -> None:
            finish(start("submit", "late", "--deadline", "1ms", "--on-failure-kind", kind, *flags))

        def flags_of_hook(row: Mapping[str, str], sample: Sample) -> list[str | None] | None:
            flag = f"--on-failure-{row['flag'][2:]}"
            return [flag, sample.word] if f"`{flag}`" in PAGE else None

        self.check("hook", hook, flags_of_hook)
        self.check("submit", lambda kind, flags: finish(start("submit", kind, *flags)), flags_of)
        self.check("schedule", schedule, flags_of)
        self.check("map", map, flags_of)
        self.check("job", lambda kind, flags: map(kind, ["--job", kind, "--detach", *flags]), flags_of)

    def test_the_hook_of_a_job_or_a_schedule_replaces_that_of_the_decorator(self) -> None:
        marked = tenure.task(name="marked", on_failure=tenure.Hook("alert"))(lambda number: 0)
        for name, hook in [("kept", None), ("replaced", tenure.Hook("mail"))]:
            self.client.job(name).add(marked, [1], on_failure=hook)
            assert bool(self.newest("marked").get("on_failure")) == (hook is None)
            self.client.schedules.run(self.client.schedule(name, marked, 1, every=SPAN, on_failure=hook).name)
            assert bool(self.newest("marked").get("on_failure")) == (hook is None)

    def test_a_command_and_its_hook_get_the_variables(self) -> None:
        (self.folder / "lines").write_text("1\n")
        lines = ["map", "--input", str(self.folder / "lines")]
        ways = [["submit", "exec"], lines, [*lines, "--job", "j"], ["schedule", "add", "s", "--every", "1s"]]
        for number, way in enumerate(ways):
            own, hook = self.folder / f"{number}", self.folder / f"{number}.hook"
            flags = ["--env", "A=1=2", "--env", "B", "--folder", str(self.folder), "--at-most-once"]
            words = ["--on-failure", f"echo $A $B > {hook}", "--", "sh", "-c", f"echo $A $B > {own.name}; false"]
            command = [os.environ["TENURE_BINARY"], *way, *flags, *words]
            subprocess.run(command, env={**os.environ, "B": "3"}, capture_output=True, timeout=60, check=False)
            self.until(lambda files=(own, hook): all(it.exists() and it.read_text() == "1=2 3\n" for it in files))
        self.assertRaises(subprocess.CalledProcessError, self.tenure, "submit", "tenure.echo", "--env", "A=1")


class Refused(Exception):
    """The command line has ended with an error."""
