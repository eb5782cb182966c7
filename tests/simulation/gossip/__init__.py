"""Simulated membership."""
