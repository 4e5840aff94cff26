"""Tests of arguments and results: annotations, arrays and tables."""
