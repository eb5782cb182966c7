"""Explains hosts that are absent, short of something or badly connected."""
