"""`edgek compose` on real hosts."""
