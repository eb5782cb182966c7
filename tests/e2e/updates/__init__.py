"""Updates, restore points and rollbacks on real hosts."""
