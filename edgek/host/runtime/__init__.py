"""The interface to the container runtime, the types it uses, and its Podman implementation."""
