"""The inputs of Jobs: read-only trees that belong to a namespace, and are named by a digest.

    listing.py    a tree's entries, its digest and its limits
    sender.py     sends a tree, from a laptop or from a host, and describes the stream
    receiver.py   the program that receives one, for an upload and for a fetch
    on_disk.py    where a host keeps them
    retention.py  decides which ones leave
    keepers.py    decides which host takes an upload, and which are asked for a tree
    node.py       the agent's part

The first four use only the standard library.
"""
