"""The inputs of Jobs with the real workers."""
