"""Advances an update, a snapshot or a restore by one commit, and says which pods may run."""
