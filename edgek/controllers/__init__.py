"""Control loops that turn what users asked for into what nodes run, and the rules for each write.

A controller is a pure function, `reconcile(snapshot, key, now) -> Result`. Controllers do no I/O
and communicate only through the store. `runtime/` runs them, and `edgek.agent.wiring` says
which controllers belong to which kind. `admission/` checks every write, and `access/` says who may
do what. `scheduler/` binds pods, with the filters and scores of `scheduling/`.

It may import `network` and the packages below that.
"""
