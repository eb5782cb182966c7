"""How the objects of each kind are judged, and shown to users.

Each kind has one `Behaviour`, and `registry.BEHAVIOURS` names them all. `edgek.controllers`,
`explain/` and `printers/` hold the code that kinds share.
"""
