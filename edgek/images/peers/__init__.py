"""Copies images between members, layer by layer. `transfers.Transfers` is the entry point.

Podman can read or write a single layer only by talking to a registry. So for each step the
runtime opens a small registry that only its own Podman can use:

    sender's Podman --push--> agent ==mutual TLS==> agent --> verified files --pull--> Podman
"""
