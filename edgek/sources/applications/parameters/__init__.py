"""The parts of `edgek.sources.applications.params`."""
