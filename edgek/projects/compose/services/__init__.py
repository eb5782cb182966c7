"""Translates the keys of one Compose service, apart from its mounts."""
