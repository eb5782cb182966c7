"""Has a release write the samples of a whole site: `python -m tests.support.released_site COMMIT`.

They go to `fixtures/releases/COMMIT`, which is never written again.
"""

from __future__ import annotations

import gzip
import json
import sys
import tempfile
from pathlib import Path

from tests.support import release
from tests.support.paths import FIXTURES

FOLDER = FIXTURES / "releases"


def used_site():
    """Use the release's simulated site, lose a host, and return what a survivor has stored."""
    from base64 import b64encode
    from pathlib import Path

    from edgek.cluster.store.layout import DATABASES
    from edgek.storage.replicas.keeper import REPLICAS_FILE
    from tests.simulation.cluster import pods
    from tests.simulation.cluster.world import small_limits
    from tests.simulation.commands.site import Site
    from tests.simulation.storage.result_copies import ResultCopies

    def rows(disk, name):
        return [[b64encode(x).decode() for x in row] for row in disk.range(name, b"", b"\xff" * 99)]

    pods.JOB_S = (3.0,)
    with small_limits():
        site = Site("n1")
        site._untouched = None
        copies = ResultCopies(site.world)
        for agent in site.world.agents:
            copies.attach(agent)
        site.run("edgek create job fit --image sound:1 --completions 2 --results /out=results")
        site.run("edgek wait --for=condition=complete job/fit --timeout 5m")
        site.run("edgek create job large --image sound:1 --requests cpu=1000")
        site.run("edgek protect --check")
        site.run("edgek label namespace default edgek.dev/multicast=true")
        site.switch_off("n1")
        site.world.net.run(70.0)
        states = {a: Path(a.machine.drive.home, "state", REPLICAS_FILE) for a in site.world.agents}
        agent = next(agent for agent, file in states.items() if file.exists())
        kinds = sorted({obj.KIND for obj in agent.snapshot.all()})
        store = {
            "cluster": "sim",
            "nodeKey": agent.machine.key,
            "kinds": {kind: list(agent.store.list(kind).docs) for kind in kinds},
            "databases": {name: rows(agent.machine.disk, name) for name in DATABASES},
        }
        return {"store": store, "replicas": states[agent].read_text()}


def cause_ids():
    """Return the ids of the alarms that the release raises for each case of a verdict."""
    from edgek.status.behaviours.registry import summary
    from tests.support.objects.storagekit import three_nodes
    from tests.unit.status.behaviours.delivered.case import every_case

    found = {}
    for case in every_case():
        cluster = three_nodes()
        case.healthy(cluster)
        case.broken(cluster)
        if alarms := summary(cluster.snapshot, cluster.now).alarms():
            found.setdefault(f"{case.kind}: {case.words}", set()).update(alarms)
    return {name: sorted(ids) for name, ids in sorted(found.items())}


def main(commit: str) -> None:
    with tempfile.TemporaryDirectory() as scratch:
        site = release.call(commit, Path(scratch), used_site)
        ids = release.call(commit, Path(scratch), cause_ids)
    (folder := FOLDER / commit).mkdir(parents=True)
    store = json.dumps(site["store"]).encode()
    (folder / "store.json.gz").write_bytes(gzip.compress(store, mtime=0))
    (folder / "replicas.json").write_text(site["replicas"])
    lines = ",\n".join(f" {json.dumps(name)}: {json.dumps(each)}" for name, each in ids.items())
    (FIXTURES / "cause-ids.json").write_text(f"{{\n{lines}\n}}\n")


if __name__ == "__main__":
    main(sys.argv[1])
