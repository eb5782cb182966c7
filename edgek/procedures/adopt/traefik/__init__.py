"""Replaces a Traefik that reads Docker's labels by edgek's proxy.

Its container is a service that is left out, so it stops and comes back like any other. This package
finds what else Traefik did for the projects behind it, and keeps, names or refuses each part.
`replacement.py` is what the rest of `edgek adopt` calls.
"""
