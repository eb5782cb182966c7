"""Whole simulated clusters: the harness, which starts at `world.py`, and its own tests."""
