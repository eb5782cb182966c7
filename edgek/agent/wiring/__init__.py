"""Builds this host's controllers. `registry.CONTROLLERS` names those of each kind."""
