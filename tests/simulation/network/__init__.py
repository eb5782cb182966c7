"""Addresses, ports and certificates in simulated clusters."""
