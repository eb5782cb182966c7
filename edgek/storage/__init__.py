"""All that a node does with data on its disks: volumes, snapshots, replicas and backups.

It may import `images` and the packages below that.
"""
