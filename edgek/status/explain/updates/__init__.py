"""Explains updates, probations, rollbacks and restores."""
