"""The way from a call to its task and back: options, hooks, decorators and retries."""
