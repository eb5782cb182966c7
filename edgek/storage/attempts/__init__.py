"""The snapshots before a workload's updates, and their restore when an update is rolled back."""
