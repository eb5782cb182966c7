"""A project's restore points: requesting, creating and removing them, and planning a restore."""
