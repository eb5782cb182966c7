"""Snapshots, replicas and restores with the real workers."""
