"""Files and directories in two states: the one that programs see, and the durable one that a power cut leaves.

The disk promises no more than POSIX does. A sync of a file makes its content durable, but not its name. A sync of a
directory makes the names in it durable, but not its own name. A rename is durable as a whole or not at all.
"""

from __future__ import annotations

import errno
import itertools
import os
import stat
from random import Random

ROOT = 1
PAGE = 4096
SECTOR = 512


def failure(code: int) -> OSError:
    return OSError(code, os.strerror(code))


class Inode:
    """A file or a directory. It has at most one name, because the disk has no hard links."""

    def __init__(self, mode: int) -> None:
        self.number = 0
        self.mode = mode
        self.link: tuple[Folder, bytes] | None = None
        self.durable_link: tuple[Folder, bytes] | None = None

    def persist_link(self) -> None:
        """Make the present name durable, or the lack of one."""
        if self.durable_link:
            folder, name = self.durable_link
            del folder.durable[name]
            self.durable_link = None
        if self.link:
            folder, name = self.link
            if replaced := folder.durable.get(name):
                replaced.persist_link()
            folder.durable[name] = self
            self.durable_link = self.link


class File(Inode):
    def __init__(self, mode: int) -> None:
        super().__init__(mode)
        self.content = bytearray()
        self.durable = bytearray()
        self.dirty_pages: set[int] = set()

    def write(self, offset: int, data: bytes) -> None:
        end = offset + len(data)
        self.resize(max(end, len(self.content)))
        self.content[offset:end] = data
        self.mark_dirty(offset, end)

    def resize(self, size: int) -> None:
        # If the file grows again, the part that was cut off must be zeros on the disk, too.
        self.mark_dirty(size, len(self.content))
        set_length(self.content, size)

    def mark_dirty(self, start: int, end: int) -> None:
        if start < end:
            self.dirty_pages.update(range(start // PAGE, (end - 1) // PAGE + 1))

    def sync(self) -> None:
        set_length(self.durable, len(self.content))
        for page in self.dirty_pages:
            self.persist(page * PAGE, PAGE)
        self.dirty_pages.clear()

    def persist(self, start: int, length: int) -> None:
        end = min(start + length, len(self.content), len(self.durable))
        self.durable[start:end] = self.content[start:end]

    def persist_some(self, random: Random) -> None:
        """Make the new size and each dirty page durable with a chance of a half. One of the pages may be torn."""
        if random.random() < 0.5:
            set_length(self.durable, len(self.content))
        pages = [page for page in sorted(self.dirty_pages) if random.random() < 0.5]
        torn = random.choice(pages) if pages and random.random() < 0.5 else None
        for page in pages:
            self.persist(page * PAGE, random.randrange(SECTOR, PAGE, SECTOR) if page == torn else PAGE)

    def revert(self) -> None:
        self.content = self.durable.copy()
        self.dirty_pages.clear()


class Folder(Inode):
    def __init__(self, mode: int) -> None:
        super().__init__(mode)
        self.entries: dict[bytes, Inode] = {}
        self.durable: dict[bytes, Inode] = {}

    def find(self, name: bytes) -> Inode:
        if name not in self.entries:
            raise failure(errno.ENOENT)
        return self.entries[name]

    def add(self, name: bytes, inode: Inode) -> None:
        if name in self.entries:
            raise failure(errno.EEXIST)
        self.entries[name] = inode
        inode.link = (self, name)

    def remove(self, name: bytes) -> None:
        inode = self.find(name)
        if isinstance(inode, Folder) and inode.entries:
            raise failure(errno.ENOTEMPTY)
        del self.entries[name]
        inode.link = None

    def rename(self, name: bytes, target: Folder, new_name: bytes) -> None:
        inode = self.find(name)
        if new_name in target.entries:
            target.remove(new_name)
        del self.entries[name]
        target.add(new_name, inode)

    def sync(self) -> None:
        for inode in [*self.durable.values(), *self.entries.values()]:
            inode.persist_link()

    def revert(self) -> None:
        self.entries = self.durable.copy()


class Disk:
    """All inodes by their numbers. Removed files stay in memory until the next power cut."""

    def __init__(self) -> None:
        self.root = Folder(stat.S_IFDIR | 0o755)
        self.root.number = ROOT
        self.inodes: dict[int, Inode] = {ROOT: self.root}
        self.numbers = itertools.count(ROOT + 1)

    def create(self, folder: Folder, name: bytes, mode: int) -> Inode:
        inode = Folder(mode) if stat.S_ISDIR(mode) else File(mode)
        folder.add(name, inode)
        self.register(inode)
        return inode

    def register(self, inode: Inode) -> None:
        inode.number = next(self.numbers)
        self.inodes[inode.number] = inode

    def cut_power(self, random: Random | None) -> None:
        """Go back to the durable state. With `random`, a part of the unsynced data becomes durable first."""
        self.inodes = {ROOT: self.root}
        self.revert(self.root, random)

    def revert(self, folder: Folder, random: Random | None) -> None:
        folder.revert()
        for inode in folder.entries.values():
            inode.link = inode.durable_link
            # The kernel has no cached pages under a new number.
            self.register(inode)
            if isinstance(inode, Folder):
                self.revert(inode, random)
            elif isinstance(inode, File):
                if random:
                    inode.persist_some(random)
                inode.revert()


def set_length(data: bytearray, length: int) -> None:
    del data[length:]
    data.extend(bytes(length - len(data)))
