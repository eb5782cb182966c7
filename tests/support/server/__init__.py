"""API servers for tests, and their clients."""
