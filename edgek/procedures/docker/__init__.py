"""Docker's containers on this host, and root's records of the projects that were adopted.

Hosts store the name of `watch` in a unit, so that module must keep its path.
"""
