"""The pod spec, with its defaults and rules."""
