"""The internal state of an attempt, which the worker and the workflow engine share."""
