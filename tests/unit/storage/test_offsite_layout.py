"""What edgek reads from the snapshots of a restic repository."""

import json

from edgek.storage.offsite import layout
from tests.support.paths import FIXTURES


def test_a_stored_point_tells_a_projects_instant_and_versions():
    stored = json.loads((FIXTURES / "backup/projects.json").read_text())
    saved = layout.parse(json.dumps(stored["snapshots"]).encode())
    (point,) = layout.project_points(saved, "blog")
    spec = layout.projects_of(stored["firstLine"])["blog"]
    assert {name: part.id[-1] for name, part in point.parts.items()} == {"uploads": "a", "db": "c"}
    assert (point.is_whole, point.is_one_instant, point.spans_hosts()) == (True, True, False)
    assert point.taken_at == spec.taken_at.timestamp()
    assert (spec.workloads[0].images[0].digests, spec.lacks) == (("sha256:3d",), ("/mnt/media",))
    assert layout.project_points(saved, "shop") == []
