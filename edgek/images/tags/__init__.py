"""Finds out whether tags have moved, and updates unattended. `api/offers.py` is the record.

places.py     the hosts that a pull would ask, and the TLS for each
registry.py   the requests to a registry
checks.py     one check of some workloads, for `edgek update` and for the schedule
rounds.py     when to check, which node does it, and what it takes; pure
task.py       runs those rounds
"""
