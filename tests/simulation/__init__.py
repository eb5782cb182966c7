"""The real cores under virtual time, with seeded faults."""
