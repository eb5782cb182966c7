"""Simulated voters, holders and fencers."""
