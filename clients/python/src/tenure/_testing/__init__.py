"""The test cluster of :mod:`tenure.testing`: its nodes, its workers and their faults."""

#: Time in seconds in which the cluster or a worker must start, carry out an order, and end.
TIMEOUT = 60.0

#: Time in seconds between two checks of a condition.
POLL = 0.01
