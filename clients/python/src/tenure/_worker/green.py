"""Detects libraries that replace threads with greenlets.

If that happens after the import of this package, as in every executor process, its greenlets wait in real queues and
sockets, and block each other for ever.
"""

from __future__ import annotations

import sys


def obstacle() -> str | None:
    """Return the reason why this process cannot run tasks, if a library has replaced its threads too late."""
    if _IS_PATCHED_FIRST or (library := _patcher()) is None:
        return None
    return (
        f"{library} has replaced the threads of this process after the import of `tenure`; "
        "do not apply its monkey patches in a worker, and use `--slots` to run many tasks that wait"
    )


def _patcher() -> str | None:
    for module, function_name, patched in _PATCHERS:
        is_patched = getattr(sys.modules.get(module), function_name, None)
        if is_patched is not None and is_patched(patched):
            return module.partition(".")[0]
    return None


_PATCHERS = (("gevent.monkey", "is_module_patched", "threading"), ("eventlet.patcher", "is_monkey_patched", "thread"))
_IS_PATCHED_FIRST = _patcher() is not None
