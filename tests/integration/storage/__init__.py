"""Storage with the real workers."""
