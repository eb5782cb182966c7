"""Serves Ingresses with HAProxy. Requests never pass through the agent.

`edgek.network.routes` computes the routes. `haproxy` renders them with `screening`, `matching`,
`access` and `filters`, `proxy` manages the files and the process, and `task` decides when to update
them.
"""
