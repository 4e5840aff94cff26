"""The part of Linux's FUSE protocol that a node needs. Numbers and layouts come from `linux/fuse.h`, version 7.31.

The kernel caches no names and no attributes, and passes every write on immediately. It handles file locks itself.
"""

from __future__ import annotations

import ctypes
import errno
import os
import stat
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Self, TypeVar

from disk import PAGE, Disk, File, Folder, Inode, failure

REQUEST_HEADER = struct.Struct("<IIQQ16x")  # length, operation, request id, inode
REPLY_HEADER = struct.Struct("<IiQ")  # length, negative error code, request id
WRITE_MAX = 128 * 1024
BIG_WRITES = 1 << 5
SETS_MODE, SETS_SIZE = 1 << 0, 1 << 3
MNT_DETACH = 2
# FORGET, INTERRUPT and BATCH_FORGET.
WITHOUT_REPLY = {2, 36, 42}
# The reply to an open: no handle and no flags.
OPENED = bytes(16)

libc = ctypes.CDLL(None, use_errno=True)
Kind = TypeVar("Kind", bound=Inode)


class Mount:
    """A disk that is mounted while the `with` block lasts."""

    def __init__(self, folder: Path, disk: Disk) -> None:
        self.folder = bytes(folder)
        self.disk = disk
        self.device = os.open("/dev/fuse", os.O_RDWR | os.O_NONBLOCK)

    def __enter__(self) -> Self:
        options = f"fd={self.device},rootmode={stat.S_IFDIR:o},user_id={os.getuid()},group_id={os.getgid()}"
        if libc.mount(b"losefs", self.folder, b"fuse", ctypes.c_ulong(0), options.encode()) != 0:
            raise failure(ctypes.get_errno())
        return self

    def __exit__(self, *_: object) -> None:
        # Requests fail from here on, so the unmount cannot wait for a reply of this process.
        os.close(self.device)
        libc.umount2(self.folder, MNT_DETACH)

    def answer_request(self) -> None:
        try:
            message = os.read(self.device, WRITE_MAX + PAGE)
            _, operation, request_id, number = REQUEST_HEADER.unpack_from(message)
            if operation not in WITHOUT_REPLY:
                code, reply = Request(self.disk, number, message[REQUEST_HEADER.size :]).execute(operation)
                os.write(self.device, REPLY_HEADER.pack(REPLY_HEADER.size + len(reply), -code, request_id) + reply)
        except (BlockingIOError, FileNotFoundError):
            pass  # The kernel has withdrawn the request, because its process was killed.


class Request:
    """One request about the inode with this number. Each operation returns the body of its reply."""

    def __init__(self, disk: Disk, number: int, body: bytes) -> None:
        self.disk = disk
        self.number = number
        self.body = body

    def execute(self, operation: int) -> tuple[int, bytes]:
        """Return an error code or 0, and the reply."""
        if operation not in OPERATIONS:
            return errno.ENOSYS, b""
        try:
            return 0, OPERATIONS[operation](self) or b""
        except OSError as error:
            return error.errno or errno.EIO, b""

    def inode(self, kind: type[Kind], number: int | None = None) -> Kind:
        inode = self.disk.inodes.get(number or self.number)
        if not isinstance(inode, kind):
            raise failure(errno.ESTALE)
        return inode

    def fields(self, layout: str) -> tuple[int, ...]:
        return struct.unpack_from(layout, self.body)

    def names(self, offset: int) -> list[bytes]:
        return self.body[offset:].split(b"\0")

    def init(self) -> bytes:
        return struct.pack("<IIII4xI40x", 7, 31, WRITE_MAX, BIG_WRITES, WRITE_MAX)

    def statfs(self) -> bytes:
        plenty = 1 << 20
        return struct.pack("<5Q3I28x", plenty, plenty, plenty, plenty, plenty, PAGE, 255, PAGE)

    def getattr(self) -> bytes:
        return bytes(16) + attributes(self.inode(Inode))

    def setattr(self) -> bytes:
        changes, size, mode = self.fields("<I12xQ44xI")
        if changes & SETS_SIZE:
            self.inode(File).resize(size)
        if changes & SETS_MODE:
            self.inode(Inode).mode = mode
        return self.getattr()

    def lookup(self) -> bytes:
        return entry(self.inode(Folder).find(self.names(0)[0]))

    def mknod(self) -> bytes:
        (mode,) = self.fields("<I")
        return entry(self.disk.create(self.inode(Folder), self.names(16)[0], mode))

    def mkdir(self) -> bytes:
        (mode,) = self.fields("<I")
        return entry(self.disk.create(self.inode(Folder), self.names(8)[0], stat.S_IFDIR | mode))

    def create(self) -> bytes:
        (mode,) = self.fields("<4xI")
        return entry(self.disk.create(self.inode(Folder), self.names(16)[0], mode)) + OPENED

    def remove(self) -> None:
        self.inode(Folder).remove(self.names(0)[0])

    def rename(self) -> None:
        (target,) = self.fields("<Q")
        name, new_name, *_ = self.names(8)
        self.inode(Folder).rename(name, self.inode(Folder, target), new_name)

    def rename_with_flags(self) -> None:
        target, flags = self.fields("<QI")
        # The kernel itself refuses to replace a name under RENAME_NOREPLACE, which is 1.
        if flags > 1:
            raise failure(errno.EINVAL)
        name, new_name, *_ = self.names(16)
        self.inode(Folder).rename(name, self.inode(Folder, target), new_name)

    def open(self) -> bytes:
        return OPENED

    def close(self) -> None:
        pass

    def read(self) -> bytes:
        offset, size = self.fields("<8xQI")
        return bytes(self.inode(File).content[offset : offset + size])

    def write(self) -> bytes:
        offset, size = self.fields("<8xQI")
        self.inode(File).write(offset, self.body[40 : 40 + size])
        return struct.pack("<I4x", size)

    def fallocate(self) -> None:
        offset, length, mode = self.fields("<8xQQI")
        if mode != 0:
            raise failure(errno.EOPNOTSUPP)
        file = self.inode(File)
        file.resize(max(len(file.content), offset + length))

    def fsync(self) -> None:
        self.inode(File).sync()

    def fsyncdir(self) -> None:
        self.inode(Folder).sync()

    def readdir(self) -> bytes:
        """List the entries by inode number, so that a removal during the listing hides no other entry."""
        after, capacity = self.fields("<8xQI")
        reply = b""
        for name, inode in sorted(self.inode(Folder).entries.items(), key=lambda item: item[1].number):
            if inode.number > after:
                header = struct.pack("<QQII", inode.number, inode.number, len(name), inode.mode >> 12)
                record = header + name + bytes(-len(name) % 8)
                if len(reply) + len(record) > capacity:
                    break
                reply += record
        return reply


OPERATIONS: dict[int, Callable[[Request], bytes | None]] = {
    1: Request.lookup,
    3: Request.getattr,
    4: Request.setattr,
    8: Request.mknod,
    9: Request.mkdir,
    10: Request.remove,  # a file
    11: Request.remove,  # a directory
    12: Request.rename,
    14: Request.open,  # a file
    15: Request.read,
    16: Request.write,
    17: Request.statfs,
    18: Request.close,  # a file
    20: Request.fsync,
    26: Request.init,
    27: Request.open,  # a directory
    28: Request.readdir,
    29: Request.close,  # a directory
    30: Request.fsyncdir,
    35: Request.create,
    43: Request.fallocate,
    45: Request.rename_with_flags,
}


def entry(inode: Inode) -> bytes:
    return struct.pack("<Q32x", inode.number) + attributes(inode)


def attributes(inode: Inode) -> bytes:
    """Encode `struct fuse_attr`. All times are zero."""
    size = len(inode.content) if isinstance(inode, File) else 0
    links = 1 if inode.link or isinstance(inode, Folder) else 0
    blocks = (size + 511) // 512
    return struct.pack("<3Q36x4I4xI4x", inode.number, size, blocks, inode.mode, links, os.getuid(), os.getgid(), PAGE)
