"""Gives a pod what it asks of its host: paths, devices, a LAN address and a runtime class."""
