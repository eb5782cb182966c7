"""Reads Compose projects and translates them to objects. Files come only through a `Tree`."""
