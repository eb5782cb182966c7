"""Talks to an ACME server and to DNS providers, in a short-lived process.

The agent imports only `model` and `process`. The other modules load the libraries.
"""
