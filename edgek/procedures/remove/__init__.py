"""`edgek project remove`: what goes and what stays, and the deletions in a safe order."""
