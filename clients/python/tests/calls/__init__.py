"""Tests of options, hooks, decorators and retries."""
