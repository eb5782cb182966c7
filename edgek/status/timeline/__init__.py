"""Turns the journal of Events into a short story. Pure."""
