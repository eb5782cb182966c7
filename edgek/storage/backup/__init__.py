"""Backups and restores of the whole cluster: its objects, volumes and images."""
