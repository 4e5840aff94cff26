"""The forms in which values, arguments and text travel."""
