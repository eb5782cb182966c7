"""Reads this host's addresses, capacity, devices and resource use, and tracks its health."""
