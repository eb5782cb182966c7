"""The agent's process: it reads the settings, starts a node's components and connects them.

Its folders use several packages at once: `peers/` (TLS between members, and joining),
`autoscaling/` (sensors, and the loop that sets replicas) and `doctor/` (checks of the host).

It may import `server` and the packages below that.
"""
