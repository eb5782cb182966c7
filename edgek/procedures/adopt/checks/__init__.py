"""What `edgek adopt` looks at before a move, and asks as a visitor during it."""
