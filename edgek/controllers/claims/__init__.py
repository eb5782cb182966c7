"""What the scheduler and the storage controllers know of claims: matches, room and copies."""
