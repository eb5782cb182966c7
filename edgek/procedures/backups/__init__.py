"""Backup files and restic repositories: writing, reading and restoring them."""
