"""Helpers for the event loop: starting tasks, sharing its time, and noticing a hang."""
