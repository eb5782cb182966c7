"""`edgek compose up`: makes a plan, asks about it, and only then changes anything."""
