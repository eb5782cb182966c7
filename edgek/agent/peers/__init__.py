"""Mutual TLS between members: the listener, the dialer, joining, and the exchange of key rings."""
