"""Fencing leases ensure that an identity runs on one node at a time, even during a partition.

`task.py` runs the state machines `voter.py`, `holder.py` and `proposer.py`, and `link.py` is the
client of `edgek.fencer`, which kills pods whose lease has expired.

The state machines are pure. `now` is the node's own CLOCK_BOOTTIME in seconds, which advances
during suspend and cannot be set. Messages carry durations, never timestamps.

There are limits. A virtual machine that is resumed after its lease has moved runs until its kernel
schedules the fencer (milliseconds). A process in uninterruptible sleep survives until the kernel
can kill it. To exclude writes from either, use the fencing token, which increases with every new
holder. If the disks of a majority of voters are rolled back, an epoch may be lost undetected.
"""
