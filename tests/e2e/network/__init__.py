"""Routes, certificates and names on real hosts."""
