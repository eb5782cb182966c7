"""Serves Events, which each node keeps for itself, as those of the whole cluster."""
