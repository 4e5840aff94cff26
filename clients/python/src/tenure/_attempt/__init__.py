"""The inside of an attempt, which the worker and the engine of steps share."""
