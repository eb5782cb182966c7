"""Disks, copies and backup repositories for tests."""
