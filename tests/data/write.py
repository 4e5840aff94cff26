"""Writes the data that tests/cluster/formats expects, in the format of a binary.

Usage: python3 tests/data/write.py BINARY ARCHIVE

The archive has the data directory `n1` and its backup `saved.backup`. The content since format 13 exists twice: with
names that begin with `snapshot`, and after the last snapshot with names that begin with `log`. The names of archived
tasks begin with `archived`. Tasks get traces if the binary has the feature `otel`. The directory `writer` has the
content, by the format in which it is new.

A second archive, whose name ends with `-damaged.tar.gz`, has the data and the backup of a node that has lost results.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

from writer import format_12, format_13, format_14, format_15, format_16
from writer.node import Node, until


def write_intact(binary, archive):
    with tempfile.TemporaryDirectory() as folder:
        node = Node(Path(binary).resolve(), folder)
        with node.running(snapshot_every=100, TENURE_TEST_ARCHIVE_ALL="1"):
            format_12.write(node)
            format_15.write_archive(node)
            format_16.write_team(node)
        with format_15.running_with_token(node, snapshot_every=100):
            format_15.write_submitters(node, "snapshot")
            format_16.write_scoped_key(node, "snapshot")
        with node.running(snapshot_every=100, profile="lan"):
            format_16.write_excused_task(node, "snapshot")
        with node.running(snapshot_every=100):
            write_part(node, "snapshot")
            format_16.write_forgotten_key(node)
            format_16.write_idempotent_writes(node, "snapshot")
            with format_14.standby(node, "snapshot"):
                take_snapshot(node)
        with format_15.running_with_token(node, snapshot_every=10_000):
            before = node.call("status")["applied"]
            format_15.write_submitters(node, "log")
            format_16.write_scoped_key(node, "log")
        with node.running(snapshot_every=10_000, profile="lan"):
            format_16.write_excused_task(node, "log")
        with node.running(snapshot_every=10_000):
            format_16.write_idempotent_writes(node, "log")
            write_part(node, "log")
            with format_14.standby(node, "log"):
                node.run(f"backup save {folder}/saved.backup")
            # A snapshot follows an erasure after 45 seconds, also one that the node finds at its start.
            if node.call("status")["snapshot"] > before:
                sys.exit("a snapshot has replaced a part of the log; try again when the machine is less busy")
        pack(folder, archive)


def write_damaged(binary, archive):
    with tempfile.TemporaryDirectory() as folder:
        format_16.write_lost_results(Node(Path(binary).resolve(), folder))
        pack(folder, archive.removesuffix(".tar.gz") + "-damaged.tar.gz")


def pack(folder, archive):
    flags = ["--owner=0", "--group=0", "--numeric-owner", "--exclude=task-logs"]
    subprocess.run(["tar", *flags, "-C", folder, "-czf", archive, "n1", "saved.backup"], check=True)


def write_part(node, part):
    format_13.write_part(node, part)
    format_14.write_part(node, part)
    format_15.write_part(node, part)
    format_16.write_part(node, part)


def take_snapshot(node):
    """Write until a snapshot has all earlier entries."""
    written = node.call("status")["applied"]

    def is_covered():
        node.call("kv/filler", "PUT")
        return node.call("status")["snapshot"] >= written

    until(is_covered)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    write_intact(*sys.argv[1:])
    write_damaged(*sys.argv[1:])
