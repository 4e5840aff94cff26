"""The number of CPUs that a worker may use."""

from __future__ import annotations

import math
import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path


def cores() -> int:
    """Return the number of usable CPUs. The quota of a container counts, rounded up."""
    visible = len(os.sched_getaffinity(0)) if sys.platform == "linux" else os.cpu_count() or 1
    return min([visible, *quotas(Path("/"))])


def thread_limits(processes: int) -> dict[str, str]:
    """Return the environment variables that divide the cores among the numeric libraries of these processes.

    OpenBLAS, MKL, BLIS, numexpr, PyTorch and Arrow all read OpenMP's variable. Their own variables take precedence, so
    they are left to the application.
    """
    share = str(max(1, cores() // processes))
    return dict.fromkeys((THREADS, "VECLIB_MAXIMUM_THREADS", "POLARS_MAX_THREADS"), share)


def quotas(root: Path) -> Iterator[int]:
    """Yield the quotas of the control group of this process and of the groups above it, in whole CPUs."""
    with suppress(OSError, ValueError):
        for line in (root / "proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            # A line without controllers belongs to cgroup v2, and the others to v1.
            if not controllers:
                mount, files = root / "sys/fs/cgroup", ["cpu.max"]
            elif "cpu" in controllers.split(","):
                mount, files = root / "sys/fs/cgroup/cpu", ["cpu.cfs_quota_us", "cpu.cfs_period_us"]
            else:
                continue
            # A container may see its own group as the top one.
            own = Path(path.lstrip("/"))
            for group in (own, *own.parents):
                with suppress(OSError, ValueError):  # A group without a quota has no file, or "max".
                    quota, period = (int(word) for file in files for word in (mount / group / file).read_text().split())
                    if quota > 0 and period > 0:
                        yield math.ceil(quota / period)


#: The variable with OpenMP's number of threads.
THREADS = "OMP_NUM_THREADS"
