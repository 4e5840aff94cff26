"""Tasks without a cluster: tests, direct calls, and the immediate mode of Django."""
