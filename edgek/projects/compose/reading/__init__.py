"""Reads Compose files into a `Project`. Start at `loading.py`."""
