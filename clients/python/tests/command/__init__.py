"""Tests of `tenure worker` and of the development loop."""
