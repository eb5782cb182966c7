"""`edgek compose`: Docker Compose's command line, as a front for edgek's own operations."""
