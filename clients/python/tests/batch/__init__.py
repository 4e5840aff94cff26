"""Tests of jobs, whole outputs, failure hooks and the history."""
