"""Finds out whether tags have moved, and updates unattended. `api/stored/offers.py` is the record.

mirrors.py    the hosts that a pull would ask, and the TLS for each
registry.py   the requests to a registry
checks.py     one check of some workloads, for `edgek update` and for the schedule
task.py       runs the checks and updates that `projects/updates/triggers/tag_schedule.py` finds due
"""
