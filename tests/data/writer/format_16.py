"""The content that is new in format 16.

It lacks the report of a stuck sharded actor and the further fencing tokens of a shard, because only a program with the
Rust SDK can cause them.
"""

import json
import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from .format_14 import begin, erase, fail, replay
from .format_15 import stored_tasks
from .node import Attempt, Node, free_address, until, waiting


def write_part(node: Node, part: str) -> None:
    write_withdrawn_wait(node, part)
    write_unreceived_signals(node, part)
    write_won_race(node, part)
    write_former_children(node, part)
    write_named_uploads(node, part)


def write_withdrawn_wait(node: Node, part: str) -> None:
    """Leave a task whose cancelled wait has returned the first of two queued signals."""
    shelf = begin(node, f"{part}.shelf")
    for item in ["tea", "cups"]:
        node.call(f"tasks/{shelf.task['id']}/signals/item/queue", id=item, value=item)
    shelf.step("wait", "first", of=["item"], **{"for": "signal"})
    shelf.step("withdraw", "first", is_cancelled=True, requeued_as="again")
    shelf.step("wait", "close", **{"for": "signal"})
    shelf.end("suspend", name="close")


def write_unreceived_signals(node: Node, part: str) -> None:
    """Leave a task whose wait has taken a signal that no attempt has seen."""
    letter = begin(node, f"{part}.letter")
    letter.step("wait", "first", of=["mail"], **{"for": "signal"})
    letter.end("suspend", name="first")
    node.call(f"tasks/{letter.task['id']}/signals/mail/queue", id="one", value="one")


def write_won_race(node: Node, part: str) -> None:
    """Leave a task whose step has won an open race against a wait, and which sleeps at that wait."""
    auction = begin(node, f"{part}.auction")
    auction.step("wait", "bid", **{"for": "signal"})
    auction.step("store", "quote", output="7")
    auction.step("win", "quote", losers=["bid"], is_open_race=True)
    auction.end("suspend", name="bid")


def write_former_children(node: Node, part: str) -> None:
    """Leave a replay that has not yet submitted its children. One former child is done, and the other has failed."""
    crate = begin(node, f"{part}.crate")
    crate.step("children", "fill", total=2, first=1, tasks=[waiting(f"{part}.plates"), waiting(f"{part}.pot")])
    crate.end("suspend", name="fill")
    Attempt(node, f"{part}.plates").end("complete", output="packed")
    pot = Attempt(node, f"{part}.pot")
    pot.step("store", "wrap", output="wrapped")
    fail(pot)
    replay(node, fail(Attempt(node, f"{part}.crate")))


def write_named_uploads(node: Node, part: str) -> None:
    """Leave a paused schedule whose command prints the modification times of a sent file and of one in a directory."""
    source, paths = Path(node.folder, f"{part}-source"), ["note.txt", "pages/one.txt"]
    (source / "pages").mkdir(parents=True)
    for days, path in enumerate(paths, 1):
        (source / path).write_text(part)
        os.utime(source / path, (days * 86_400, days * 86_400))
    script = "; ".join(f"date -r {path} +%s" for path in paths)
    node.run(f"schedule add {part}.times --cron @yearly --send note.txt --send pages -- sh -c '{script}'", cwd=source)
    node.run(f"schedule pause {part}.times")


def write_idempotent_writes(node: Node, part: str) -> None:
    """Leave the stored answers of each kind of write, of a refusal, and of a claim that was withdrawn.

    They expire after ten minutes of cluster time. The idempotency key of each write is `PART-NAME`.
    """
    key, lock, since = f"{part}.draft", f"locks/{part}.gate", node.call("idempotency")["since"]

    def write(name: str, method: str, path: str, body: object = None, refusal: str | None = None) -> None:
        headers = {"Idempotency-Key": f"{part}-{name}", "Idempotency-Since": str(since)}
        node.send(path, method, None if body is None else json.dumps(body).encode(), headers, refusal)

    write("missing", "DELETE", f"kv/{key}", refusal="not-found")
    write("create", "PUT", f"kv/{key}", 1)
    write("delete", "DELETE", f"kv/{key}")
    write("transact", "POST", "txn", {"then": [{"put": key, "value": "2"}]})
    node.run(f"kv put {key} final")

    holder, rival = (node.call("sessions", ttl_ms=3_600_000)["session"] for _ in range(2))
    write("claim", "POST", lock, {"session": holder})
    write("withdrawn", "POST", lock, {"session": rival, "wait_ms": 1}, refusal="held")
    node.run(f"kv put {part}.holder {holder}")
    node.run(f"kv put {part}.rival {rival}")


def write_scoped_key(node: Node, part: str) -> None:
    """Leave an idempotency key in the scope of a token's prefix. The node must require tokens."""
    admin, node.token = node.token, node.run(f"token new bob --role submitter --prefix {part}.").decode().strip()
    node.send(f"kv/{part}.scoped", "PUT", b"1", {"Idempotency-Key": f"{part}-scoped"})
    node.token = admin
    node.run("token revoke bob")


def write_forgotten_key(node: Node) -> None:
    """Leave the floor of a forgotten idempotency key. Large answers displace it, because its expiry takes too long."""
    since = node.call("idempotency")["since"]
    node.run(f"kv put snapshot.since {since}")
    node.send("kv/ballast", "PUT", bytes(BALLAST_BYTES), {"Idempotency-Key": "first", "Idempotency-Since": str(since)})
    read = json.dumps({"then": [{"get": "ballast"}, {"put": "filler", "value": ""}]}).encode()
    for number in range(IDEMPOTENCY_BYTES // BALLAST_BYTES):
        node.send("txn", "POST", read, {"Idempotency-Key": f"ballast-{number}"})
    node.call("kv/ballast", "DELETE")


def write_excused_task(node: Node, part: str) -> None:
    """Leave a task whose worker was frozen until its session had ended. Sessions must be short, as with `lan`."""
    line = (
        f"node --cluster test --ephemeral --never-vote --join {node.link} --listen {free_address()} "
        f"--http {free_address()} --label name={part} --profile lan --slots 1 --cpus 2 --memory 1GiB --allow-exec"
    )
    task = node.submit(
        f"{part}.excused", kind="exec", payload={"command": ["sh", "-c", "echo begun; sleep 60"]}, needs={"name": part}
    )

    def deaths() -> int:
        return node.call(f"tasks/{task}")["budget"]["worker_deaths"]

    with subprocess.Popen([node.binary, *line.split()], cwd="/", env=node.env | {"TMPDIR": node.folder}) as worker:
        try:
            until(lambda: node.call(f"tasks/{task}")["attempts"] == 1)
            until(lambda: node.run(f"task logs {task}"))
            node.call("kinds/exec/pause", "POST")
            worker.send_signal(signal.SIGSTOP)
            until(lambda: deaths() == 1)
            worker.send_signal(signal.SIGCONT)
            until(lambda: deaths() == 0)
        finally:
            worker.send_signal(signal.SIGCONT)
            worker.terminate()
    node.call("kinds/exec/resume", "POST")


def write_team(node: Node) -> None:
    """Leave a quota with an archived result and one that a follower needs. The node must archive every task."""
    node.call("quota/team.", "PUT", quota_bytes=1 << 20)
    stored, needed = stored_tasks(node), begin(node, "team.needed")
    node.submit("team.follower", after=[needed.task["id"]])
    begin(node, "team.archived").end("complete", output="archived")
    needed.end("complete", output="needed")
    until(lambda: stored_tasks(node) > stored)


def write_lost_results(node: Node) -> None:
    """Leave an archive that lacks a whole file and one task of another file, and save a backup of it."""
    archive = Path(node.folder, "n1/archive")
    # One sweep archives these tasks after the restart, so they share a file.
    with node.running(snapshot_every=100):
        for name in ["damaged", "intact", "secret"]:
            last = begin(node, f"archived.{name}")
            last.end("complete", output=f"{name} result")
    with node.running(snapshot_every=100, TENURE_TEST_ARCHIVE_ALL="1"):
        until(lambda: stored_tasks(node) == node.call("status")["archive"]["tasks"] == 3)
        begin(node, "archived.missing").end("complete")
        until(lambda: stored_tasks(node) == 4)
        until(lambda: node.call("status")["archive"]["tasks"] == 4)
        [missing] = archive.glob("*-*-1")
        [shared] = archive.glob("*-*-3")
        missing.unlink()
        shared.write_bytes(shared.read_bytes().replace(b"damaged result", b"DAMAGED RESULT"))
        # The erasure makes the node write the file again, with an empty line in place of the damaged task.
        erase(node, last.task["id"])
        until(lambda: not shared.exists())
        # The command saves the backup, but fails because of the losses.
        with suppress(subprocess.CalledProcessError):
            node.run(f"backup save {node.folder}/saved.backup")


#: The greatest size of all stored answers.
IDEMPOTENCY_BYTES = 32 << 20
BALLAST_BYTES = 250_000
