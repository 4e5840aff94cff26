"""Tests of the coordination primitives."""
