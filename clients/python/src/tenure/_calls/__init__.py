"""The parts of a call that both ends know: options, retries and results."""
