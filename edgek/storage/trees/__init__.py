"""Walks of users' trees."""
