"""Finds and mends the differences that the logs alone would leave."""
