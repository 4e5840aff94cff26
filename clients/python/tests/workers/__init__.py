"""Tests of workers in the surroundings of real applications."""
