"""The agent's side of copies: snapshots, transfers to other nodes, freezes, and restores."""
