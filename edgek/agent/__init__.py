"""The agent's process: it reads the settings, starts a node's components and connects them.

Its folders use several packages at once: `peers/` (TLS between members, and joining),
`wiring/` (which controllers run) and `host_checks/` (what the agent needs from its host).

It may import `autoscaling` and the packages below that.
"""
