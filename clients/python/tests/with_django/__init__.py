"""Tests of ``tenure.django``."""
