"""The settings that make Java, Go, ``sort`` and the libraries for GPUs keep to the resources of an attempt.

Suppose that a task has requested 1 GiB, and its function starts a Java program. Java sizes its heap by the whole
machine, so it would use too much and be killed. The worker therefore tells such programs the attempt's share, through
the environment of the *executor*, the process in which it runs the attempt.

The parameter ``env`` has the variables that describe the attempt's resources, such as ``TENURE_TASK_MEMORY``. Commands
get the same settings from ``crates/sdk/src/handler/exec/runtimes.rs``.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from contextlib import suppress

from . import gpus


def environment_with(env: Mapping[str, str]) -> dict[str, str]:
    """Return the whole environment of an executor whose attempts have these variables."""
    variables = {**os.environ, **env}
    if memory := _memory(env):
        variables.setdefault("GOMEMLIMIT", str(_usable(memory)))
    if options := _java_options(variables.pop(JAVA_OPTIONS, None), memory, env.get("TENURE_TASK_CPUS")):
        variables[JAVA_OPTIONS] = options
    # `gpus.VARIABLE` is `CUDA_VISIBLE_DEVICES`, which lists the GPUs of the attempt.
    if gpus.VARIABLE in env:
        # Make CUDA number the GPUs like `nvidia-smi`, unless the worker has inherited ids that must keep their meaning.
        if not gpus.inherited():
            variables.setdefault("CUDA_DEVICE_ORDER", "PCI_BUS_ID")
        # AMD's runtime prefers its own variable, so an inherited value would override the assigned GPUs.
        if gpus.AMD_VARIABLE in variables:
            variables[gpus.AMD_VARIABLE] = env[gpus.VARIABLE]
    return variables


def advise_memory(pid: int, env: Mapping[str, str]) -> None:
    """Lower the soft limit of resident memory of such an executor. Linux does not enforce it, but ``sort`` reads it."""
    if sys.platform == "linux" and (usable := _usable(_memory(env))):
        import resource

        with suppress(OSError):
            soft, hard = resource.prlimit(pid, resource.RLIMIT_RSS)
            if soft == resource.RLIM_INFINITY or soft > usable:
                resource.prlimit(pid, resource.RLIMIT_RSS, (usable, hard))


def _java_options(given: str | None, memory: int, cpus: str | None) -> str:
    """Return the options for Java. The ``given`` ones come last and so win. An empty ``given`` turns ours off."""
    # Java prints this variable at its start, which breaks some launchers. So CPUs alone do not create it.
    if given == "" or (given is None and not memory):
        return ""
    heap = max(_usable(memory) - BESIDE_JAVA_HEAP, memory // 2)
    # These only change the default size of the heap. `-Xmx` would conflict with a larger `-Xms` of the program.
    options = [f"-XX:MaxRAMPercentage=100.0 -XX:ErgoHeapSizeLimit={heap}"] if memory else []
    if cpus:
        options.append(f"-XX:ActiveProcessorCount={cpus}")
    return " ".join([*options, given] if given else options)


def _memory(env: Mapping[str, str]) -> int:
    return int(env.get("TENURE_TASK_MEMORY", 0))


def _usable(memory: int) -> int:
    """Return the part of an attempt's memory that a runtime is told to use. The rest is for its other processes."""
    return memory // 8 * 7


JAVA_OPTIONS = "JAVA_TOOL_OPTIONS"

#: The bytes that are left for the classes, compiled code and stacks of Java.
BESIDE_JAVA_HEAP = 128 << 20
