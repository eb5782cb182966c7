"""Implements the `Runtime` protocol with rootless Podman's REST API and conmon's files."""
