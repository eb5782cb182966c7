"""The agent's in-memory, indexed view of the objects in the store."""
