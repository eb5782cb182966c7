"""GitSources. The loop that writes these statuses is tested in tests/shell/sources/gitsource."""

import json

from edgek.api.kinds.gitsource import GitSource
from edgek.api.machinery import times
from edgek.cluster.store.api import PutStatus
from tests.support.services.gitkit import gitsource
from tests.unit.status.behaviours.delivered.case import WARNING, Case, later, steps


def _reports(refusal="", offline="", drift=()):
    def step(cluster):
        cluster.apply(json.dumps(gitsource()))
        source, now = cluster.snapshot.get(GitSource, "", "site"), times.epoch_to_wire(cluster.now)
        conditions = [
            {"type": name, "status": str(not message), "reason": "Invalid", "message": message,
             "lastTransitionTime": now}
            for name, message in (("Ready", refusal), ("Reachable", offline))
        ]  # fmt: skip
        status = {"conditions": conditions, "drift": drift, "observedGeneration": 1}
        cluster.commit(PutStatus(source.key, status))
        cluster.settle()

    return step


_OF_ALL = {"kind": "GitSource", "name": "site", "healthy": _reports(), "mended": _reports()}
_OFFLINE = _reports(offline="no route to host")

CASES = (
    Case(
        **_OF_ALL, field="`url`, `path`", when="The newest commit cannot be applied.",
        broken=_reports("web.yaml:3:1: unknown field"), words="web.yaml:3:1", remedy="reverts it",
    ),
    Case(
        **_OF_ALL, field="`url`, `path`", when="An object differs from the applied commit.",
        broken=_reports(drift=["Service web was deleted"]), state=WARNING,
        words="Service web was deleted", remedy="edgek sync site",
    ),
    Case(
        **_OF_ALL, field="`interval`", when="The server has been unreachable for less than a day.",
        broken=steps(_OFFLINE, later(86000)), state="Settled", words="",
    ),
    Case(
        **_OF_ALL, field="`interval`", when="The server has been unreachable for a day.",
        broken=steps(_OFFLINE, later(86400)), state=WARNING, words="no route to host",
        remedy="edgek sync site",
    ),
)  # fmt: skip
