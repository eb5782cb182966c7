"""Real agents in network namespaces, with Podman."""
