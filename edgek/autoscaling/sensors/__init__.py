"""One module for each source of readings. `interface.py` says what such a module provides."""
