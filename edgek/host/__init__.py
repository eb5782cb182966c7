"""The machine itself, with no knowledge of other hosts.

runtime/  the Podman adapter
mounts/   a pod's mounts and environment
install/  installation, units, and root's side of grants
facts/    what this host has: addresses, disks, devices, memory and grants

It may import `api`, `util`, `config` and `errors`.
"""
