"""Plans a project's move, its failover, and its restore from a replica or a backup. It is pure."""
