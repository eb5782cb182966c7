"""Builds the data of ConfigMaps and Secrets from a command's options."""
