"""The state that hosts share without a control plane.

store/        registers, watches and the disk (LMDB)
replication/  each host's log, merging, and the sync protocol
cache/        the typed, indexed snapshot that everything reads
gossip/       which members are alive (SWIM)
fencing/      leases, so that a pod never runs on two hosts
security/     keys and certificates
discovery/    finds other hosts on the LAN

It may import `host` and the packages below that.
"""
