"""Explains the state of objects to users and predicts where new pods would run."""
