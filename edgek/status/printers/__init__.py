"""Formats objects as tables and descriptions in the style of kubectl."""
