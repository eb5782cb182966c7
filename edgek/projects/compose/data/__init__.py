"""Decides which data each mount of a Compose project gets."""
