"""The object store, which accepts document writes and provides revisions, listings and events.

`api.py` defines the interface. `plan.py`, `core.py` and `rows.py` are pure, and `reading.py` and
`watch.py` serve reads. `disk/lmdb.py` is the on-disk store, and `tests/fakes/store.py` is the
in-memory equivalent.
"""
