"""Runs commands in containers, and programs of the host in their namespaces, without Podman."""
