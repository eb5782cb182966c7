"""Runs the projects of fixtures/docker under Docker or edgek, and collects what a user sees."""
