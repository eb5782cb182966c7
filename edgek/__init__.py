"""edgek is an orchestrator for a group of small machines. It runs one process per host.

Data flows through these steps:

    manifest  --api.manifest.load-->        objects (frozen attrs)
    object    --api.codec.unstructure-->    document (dict in wire format)
    document  --cluster.store-->            registers in LMDB, one transaction, one revision
    store     --cluster.store.watch-->      Event(revision, type, key, doc, prev)
    event     --controllers.runtime-->      key on a work queue
    key       --reconcile(snapshot)-->      Result(writes, events, requeue)        [pure]
    pod       --pods.plan-->                actions                                [pure]
    services  --network.nftables.render-->  map elements                           [pure]
    host      --status registers-->         store

Core modules do no I/O: they take `now` and `rng` as arguments and return values. A thin trio layer
runs each of them. The import contracts in pyproject.toml enforce this separation.
"""

import os

__version__ = "2026.12.5"
LOCATION = os.path.dirname(os.path.dirname(__file__))  # what a child process needs in `sys.path`
