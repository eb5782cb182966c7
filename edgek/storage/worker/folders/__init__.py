"""The worker's jobs that compare, restore and fill a host folder or a volume in place."""
