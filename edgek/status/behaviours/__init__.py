"""What the agent does with each kind: its controllers, and how its objects are shown to users.

Each kind has one `Behaviour`, and `registry.BEHAVIOURS` names them all. `edgek.controllers`,
`explain/` and `printers/` hold the code that kinds share.
"""
