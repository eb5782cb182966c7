"""Puts a project, or one of its files, back to a restore point in any store."""
