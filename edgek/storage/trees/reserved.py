"""The name in a volume that is edgek's own."""

SNAPSHOTS = ".edgek-snapshots"  # At the top of a folder, it has the copies that are kept there.
