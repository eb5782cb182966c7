"""The inputs of Jobs: read-only trees that belong to a namespace, and are named by a digest.

    listing.py    a tree's entries, its digest and its limits
    sender.py     sends a tree, from a laptop or from a host, and describes the stream
    receiver.py   receives one, for an upload and for a fetch, and takes what it can from `basis.py`
    program.py    the worker that runs either on a host
    on_disk.py    where a host keeps the trees

Those use only the standard library. The rest is the agent's.

    rules.py      which host takes an upload, which are asked for a tree, and what a quota leaves
    retention.py  which trees leave
    store.py      this host's trees, and their removal
    node.py       uploads and fetches
"""
