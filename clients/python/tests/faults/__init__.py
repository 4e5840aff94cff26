"""Tests of the faults that ``tenure.testing`` injects."""
