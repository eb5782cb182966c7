"""Decides and keeps which of the host's ports pods and the proxy have."""
