"""Tests of the traffic between the package and the nodes."""
