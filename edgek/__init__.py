"""edgek is an orchestrator for a group of small machines. It runs one process per host.

docs/dev/architecture.md has the packages and the rules of the code. Data flows through these steps:

    manifest  --api.manifest.load-->        objects (frozen attrs)
    object    --api.codec.unstructure-->    document (dict in wire format)
    document  --cluster.store-->            registers in LMDB, one transaction, one revision
    store     --cluster.store.watch-->      Event(revision, type, key, doc, prev)
    event     --controllers.runtime-->      key on a work queue
    key       --reconcile(snapshot)-->      Result(writes, events, requeue)        [pure]
    pod       --pods.plan-->                actions                                [pure]
    services  --network.nftables.render-->  map elements                           [pure]
    host      --status registers-->         store
"""

import os

__version__ = "2027.1.0"
LOCATION = os.path.dirname(os.path.dirname(__file__))  # what a child process needs in `sys.path`
