"""Builds the answers of edgek's own routes from a snapshot. The functions are pure."""
