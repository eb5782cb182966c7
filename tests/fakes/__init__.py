"""Test doubles for the store, Podman and nftables."""
