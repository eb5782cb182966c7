"""This node's part of an update, a snapshot or a restore: it saves and restores the claims."""
