"""Computes a container's environment variables, and the values of the downward API."""
