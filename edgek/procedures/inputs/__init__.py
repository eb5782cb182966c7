"""Sends the inputs of Jobs from this machine to a namespace."""
