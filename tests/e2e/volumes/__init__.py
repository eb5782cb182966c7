"""Volumes, their snapshots and their replicas on real hosts."""
