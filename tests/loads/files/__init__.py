"""Loads for the files of tasks: outputs, logs and the history."""
