"""Keeps track of people's edits: who made them, and which of them lost."""
