"""`edgek backup` and `edgek restore`."""
