"""Prepares a pod's environment variables, volumes, /etc/resolv.conf and /etc/hosts.

Files go under the state directory, except secrets, which go on the run directory's tmpfs and never
reach a disk. The result is a list of plain `Mount`s. Every step can be repeated after a crash.
"""
