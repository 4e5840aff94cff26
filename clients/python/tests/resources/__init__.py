"""Tests of the resources that tasks ask for and workers offer."""
