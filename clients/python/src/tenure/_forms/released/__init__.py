"""Reads what the releases up to 0.11.0 have stored, and keeps their workers from misreading a call."""

from . import forms  # noqa: F401 (it sets the order of sets)
