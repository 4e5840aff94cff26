"""The way from a call to the description of its task, and the hooks of an application."""
