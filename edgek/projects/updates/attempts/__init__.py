"""Reads the state of an update, a snapshot or a restore: its members, its data and its waits."""
