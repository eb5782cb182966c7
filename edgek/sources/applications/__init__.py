"""Runs application files, which are typed Python that makes objects. Only the CLI uses it."""
