"""Fencing leases ensure that an identity runs on one node at a time, even during a partition.

    epochs.py   the voter list and how a majority changes it
    voter.py    grants each identity to one node for a limited time
    claim.py    counts grants and chooses the fencing token
    holder.py   acquires and renews this node's leases and tracks their expiry
    coverage.py tracks which lease covers a pod while its identity changes
    messages.py the protocol's messages, which `wire.py` encodes
    record.py   a voter's durable state, which `disk.py` stores
    stream.py   carries messages over a byte stream (ALPN edgek-fence/1)
    link.py     the client of `edgek.fencer`, which kills pods whose lease has expired
    task.py     the trio task that runs these modules

The state machines are pure. `now` is the node's own CLOCK_BOOTTIME in seconds, which advances
during suspend and cannot be set. Messages carry durations, never timestamps.

There are limits. A virtual machine that is resumed after its lease has moved runs until its kernel
schedules the fencer (milliseconds). A process in uninterruptible sleep survives until the kernel
can kill it. To exclude writes from either, use the fencing token, which increases with every new
holder. If the disks of a majority of voters are rolled back, an epoch may be lost undetected.
"""
