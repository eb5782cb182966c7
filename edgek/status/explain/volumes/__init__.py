"""Explains claims, their replicas and their protection."""
