"""A host that is short of disk space names the room that inputs take."""

import os
from types import SimpleNamespace

import trio

from edgek.agent.disks import Disks
from edgek.api.kinds.node import LACKS_BYTES, PATH
from edgek.api.meta import Condition
from edgek.api.remedies.steps import edgek
from edgek.cluster.cache.cache import Cache
from edgek.host.facts.disk import SHORT, DiskShortage, Room
from edgek.status.explain.hosts import shortages

MIB = 1 << 20


def test_inputs_are_named_with_unfinished_uploads_and_with_shared_files_once(tmp_path):
    old, new, incoming = (tmp_path / "inputs/bob_1" / name for name in ("a", "b", "incoming"))
    for directory in (old, new, incoming):
        directory.mkdir(parents=True)
    (old / "data").write_bytes(os.urandom(2 * MIB))
    (new / "data").hardlink_to(old / "data")
    (incoming / "part").write_bytes(os.urandom(MIB))
    cache, health = Cache(), SimpleNamespace(volumes=())
    disks = Disks(SimpleNamespace(state_dir=tmp_path), cache, health, None, None)

    lack = DiskShortage(SHORT, LACKS_BYTES, tmp_path, Room(4 * MIB, 0))
    said, facts = trio.run(disks.users, lack)
    assert said == "The largest users: inputs of Jobs (3 MiB), other files (1 MiB)"

    facts[PATH] = str(tmp_path)
    short = Condition(type="DiskPressure", status="True", message=f"full. {said}", facts=facts)
    warning = shortages.warning(short, "disk space", "n1", cache.snapshot)
    assert warning.steps[0].command == edgek("get", "jobs", "-A")
    assert said in shortages.told("Short", short, cache.snapshot).happened
