"""Manifests and objects that tests start from."""
