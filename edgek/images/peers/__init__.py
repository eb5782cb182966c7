"""Copies images between members, layer by layer. `transfers.Transfers` is the entry point.

Podman can read or write a single layer only by talking to a registry. So for each step the
runtime opens a small registry that only its own Podman can use:

    sender's Podman --push--> agent ==mutual TLS==> agent --> verified files --pull--> Podman

    transfers.py  fetches an image: finds the missing layers, and tries the holders in turn
    sending.py    answers another member's request for one blob
    wire.py       the messages between the two
    spool.py      keeps and verifies the blobs until all have arrived
"""
