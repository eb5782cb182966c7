"""Installs edgek on a host, upgrades it, and removes it.

`host.py` has the steps in order. Every step looks first and changes only what differs, and
`record.py` notes each path before it is made, so an interrupted run can be repeated and a removal
touches nothing else. This package uses only pure Python: it has to work when the compiled
dependencies no longer load.
"""
