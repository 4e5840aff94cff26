"""The parts of a call that both the client and the worker need: options, retries and results."""
