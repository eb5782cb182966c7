"""Backups in a restic repository: its layout, and the programs that read and write it."""
