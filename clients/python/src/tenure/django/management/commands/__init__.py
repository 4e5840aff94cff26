"""The commands that Django finds by their file names."""
