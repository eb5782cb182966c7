"""Turns a document of any kind into a defaulted, valid object."""
