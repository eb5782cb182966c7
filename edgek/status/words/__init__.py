"""Tells causes in the words of a Compose project's owner. It is pure; see `translate.py`."""
