"""The first cluster versions with the features that the test uses."""

# Also tenants, limits, dependencies, traces, attached tasks, external workers, undo tasks, replays, and the query for
# the options of a task.
SCHEDULES = 3
TRACE_STATE = 5
ACTORS = 6
# The first tested release whose answers have `options`.
SHOWN_OPTIONS = 7
# Also named jobs.
OUTPUT_FILES = 8
STEPS = 8
# Also races and queued signals.
PARALLEL_STEPS = 9
