"""Control loops that turn what users asked for into what nodes run.

A controller is a pure function, `reconcile(snapshot, key, now) -> Result`. Controllers do no I/O
and communicate only through the store. `runtime` runs them, and `edgek.status.behaviours` says
which controllers belong to which kind.
"""
