"""Tests of the default client, declared schedules and web applications."""
