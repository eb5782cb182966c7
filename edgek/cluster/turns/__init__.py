"""Makes people's edits of one object take turns while the hosts reach each other.

Before a host commits an edit, it asks the member with the highest rendezvous hash for that object,
its arbiter. Silence counts as a yes, so every host still accepts every change. This is no lock and
no consensus, and nothing that must be decided once may rely on it.

`arbiter.py`, `asking.py` and `wire.py` are pure. `task.py` and `link.py` are their shell.
"""
