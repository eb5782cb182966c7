"""Finds out whether tags have moved, and updates unattended. `api/stored/offers.py` records it."""
