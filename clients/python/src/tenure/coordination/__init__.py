"""Coordination primitives. Each file has one of them, in a blocking and an asynchronous form."""
