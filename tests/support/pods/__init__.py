"""Pods on real Podman or on a fake runtime, and their images."""
