"""Programs that run commands on one machine. Needs `xargs` and GNU parallel."""

import measure


def xargs() -> measure.Figures:
    return measure.lines(lambda _: ["xargs", "--max-args=1", f"--max-procs={measure.COMMAND_SLOTS}", "true"])


def parallel() -> measure.Figures:
    return measure.lines(lambda _: ["parallel", f"--jobs={measure.COMMAND_SLOTS}", "true"])
