"""Images with real Podman and real registries."""
