"""The verbs that stop or remove services, and those that start stopped ones again."""
