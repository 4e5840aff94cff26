"""Turns a call into the description of a new task, and runs the application's hooks."""
