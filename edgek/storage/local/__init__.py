"""Finds, checks and prepares this node's volume directories, and watches their disks."""
