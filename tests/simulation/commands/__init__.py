"""The commands that delete, move or replace data, on simulated hosts. See `site.py`."""
