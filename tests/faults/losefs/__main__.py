"""A file system in memory that loses, on command, all that was not synced. It stands for a disk whose power fails.

Usage: python3 tests/faults/losefs FOLDER

It mounts itself on FOLDER, which needs root and /dev/fuse, and prints `ok`. Then it reads one command per line from its
input, and prints `ok` after each. At the end of the input, it unmounts itself and ends.

cut        loses all unsynced data and names; end the programs that use the directory first
cut SEED   the same, but a random part of the unsynced data has reached the disk
"""

import os
import select
import sys
from pathlib import Path
from random import Random

from disk import Disk
from fuse import Mount


def serve(mount: Mount, disk: Disk) -> None:
    """Answer the kernel and obey commands, until the input ends."""
    commands = sys.stdin.fileno()
    unread = b""
    print("ok", flush=True)
    while True:
        ready, _, _ = select.select([mount.device, commands], [], [])
        if mount.device in ready:
            mount.answer_request()
        if commands in ready:
            received = os.read(commands, 4096)
            if not received:
                return
            *lines, unread = (unread + received).split(b"\n")
            for line in lines:
                obey(line.decode(), disk)
                print("ok", flush=True)


def obey(command: str, disk: Disk) -> None:
    match command.split():
        case ["cut"]:
            disk.cut_power(None)
        case ["cut", seed] if seed.isdecimal():
            disk.cut_power(Random(int(seed)))
        case _:
            raise SystemExit(f"`{command}` is not a command; use `cut` or `cut SEED`")


def main() -> None:
    if len(sys.argv) != 2 or not Path(sys.argv[1]).is_dir():
        raise SystemExit(__doc__)
    disk = Disk()
    with Mount(Path(sys.argv[1]), disk) as mount:
        serve(mount, disk)


if __name__ == "__main__":
    main()
