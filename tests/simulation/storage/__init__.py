"""Volumes, their copies and backups in simulated clusters."""
