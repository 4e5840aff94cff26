"""The settings that make Java, Go, ``sort`` and the libraries for GPUs keep to the resources of an attempt.

Commands get the same ones. The reasons for the values are in ``node/sdk/src/handler/exec/runtimes.rs``.

A *child* is a process in which the worker runs attempts. Programs that it starts would otherwise size themselves by the
whole machine. ``env`` has the variables that describe the resources of its attempts, such as ``TENURE_TASK_MEMORY``.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from contextlib import suppress

from . import gpus


def environment_with(env: Mapping[str, str]) -> dict[str, str]:
    """Return the whole environment of a child whose attempts have these variables."""
    variables = {**os.environ, **env}
    if memory := _memory(env):
        variables.setdefault("GOMEMLIMIT", str(_usable(memory)))
    if options := _java_options(variables.pop(JAVA_OPTIONS, None), memory, env.get("TENURE_TASK_CPUS")):
        variables[JAVA_OPTIONS] = options
    if gpus.VARIABLE in env:
        if not gpus.inherited():
            variables.setdefault("CUDA_DEVICE_ORDER", "PCI_BUS_ID")
        if gpus.AMD_VARIABLE in variables:
            variables[gpus.AMD_VARIABLE] = env[gpus.VARIABLE]
    return variables


def advise_memory(pid: int, env: Mapping[str, str]) -> None:
    """Lower the soft limit of resident memory of such a child. Linux does not enforce it, but ``sort`` reads it."""
    if sys.platform == "linux" and (usable := _usable(_memory(env))):
        import resource

        with suppress(OSError):
            soft, hard = resource.prlimit(pid, resource.RLIMIT_RSS)
            if soft == resource.RLIM_INFINITY or soft > usable:
                resource.prlimit(pid, resource.RLIMIT_RSS, (usable, hard))


def _java_options(given: str | None, memory: int, cpus: str | None) -> str:
    """Return the options for Java. The ``given`` ones come last and so win. An empty ``given`` turns ours off."""
    if given == "" or (given is None and not memory):
        return ""
    heap = max(_usable(memory) - BESIDE_JAVA_HEAP, memory // 2)
    options = [f"-XX:MaxRAMPercentage=100.0 -XX:ErgoHeapSizeLimit={heap}"] if memory else []
    if cpus:
        options.append(f"-XX:ActiveProcessorCount={cpus}")
    return " ".join([*options, given] if given else options)


def _memory(env: Mapping[str, str]) -> int:
    return int(env.get("TENURE_TASK_MEMORY", 0))


def _usable(memory: int) -> int:
    """Return the part of an attempt's memory that a runtime is told to use."""
    return memory // 8 * 7


JAVA_OPTIONS = "JAVA_TOOL_OPTIONS"

#: The bytes that are left for the classes, compiled code and stacks of Java.
BESIDE_JAVA_HEAP = 128 << 20
