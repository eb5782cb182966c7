"""Verbs that create an object from options."""
