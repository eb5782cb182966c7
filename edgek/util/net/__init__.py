"""Helpers for connections: TCP, TLS keys, the HTTP client and its proxy."""
