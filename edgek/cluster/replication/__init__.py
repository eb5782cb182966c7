"""Replication: timestamps, registers and their merge, hash-chained logs, and the sync protocol.

The protocol logic is pure: it does no I/O and takes time and randomness as arguments. `task.py` and
`dialing.py` run it under trio.
"""
