"""Plain `docker` commands, which name a container instead of a project and its service."""
