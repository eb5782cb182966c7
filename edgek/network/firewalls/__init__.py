"""Reads other programs' firewalls, and finds what they block."""
