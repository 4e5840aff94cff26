"""The encoding of values, arguments and results as JSON. The *form* of a value is its JSON representation."""
