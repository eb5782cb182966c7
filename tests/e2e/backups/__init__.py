"""Backups, `edgek protect` and the kit on real hosts."""
