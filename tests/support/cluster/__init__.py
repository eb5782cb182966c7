"""Peers, good and bad, and what their stores must agree on."""
