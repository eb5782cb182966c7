"""Simulated stores that replicate."""
