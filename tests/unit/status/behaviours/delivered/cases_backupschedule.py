"""BackupSchedules. The loop that writes these statuses is tested in tests/shell/agent."""

import json

from edgek.api.kinds.backupschedule import AWAITED, KIT_REPOSITORY, PARTIAL, BackupSchedule
from edgek.api.machinery import times
from edgek.api.stored.home import HOME
from edgek.cluster.store.api import PutStatus
from tests.support.storage.offsitekit import backup_schedule
from tests.unit.status.behaviours.delivered.case import WARNING, Case, later, steps


def _ran(*problems, phase="Succeeded", warnings=(), facts=(), **spec):
    def step(cluster):
        cluster.apply(json.dumps(backup_schedule(schedule="@every 1h", **spec)))
        found = cluster.snapshot.get(BackupSchedule, "", "nightly")
        status = {
            "phase": "Failed" if problems else phase, "problems": problems, "warnings": warnings,
            "startTime": times.epoch_to_wire(cluster.now),
            "observedGeneration": found.metadata.generation, "facts": dict(facts),
        }  # fmt: skip
        cluster.commit(PutStatus(found.key, status))
        cluster.settle()

    return step


def _kit_names(repository):
    def step(cluster):
        marks = {KIT_REPOSITORY: repository}
        meta = {"name": "backup", "namespace": "kube-system", "annotations": marks}
        cluster.apply(json.dumps({"apiVersion": "v1", "kind": "Secret", "metadata": meta}))
        cluster.settle()

    return step


def _home_fails(cluster):
    """Another node fails with it, so that no majority can choose a new home node."""
    home = cluster.snapshot.get(BackupSchedule, "", "nightly").metadata.annotations[HOME]
    cluster.away(home, "n2" if home == "n3" else "n3")


_OF_ALL = {"kind": "BackupSchedule", "name": "nightly", "healthy": _ran(), "mended": _ran()}
_OF_HOME = _OF_ALL | {
    "field": "`schedule`", "words": "waiting for its home node",
    "mended": steps(lambda cluster: cluster.everybody(), _ran()),
}  # fmt: skip

CASES = (
    Case(
        **_OF_ALL, field="`repository`", when="The last run or its check has failed.",
        broken=_ran("the repository is full"), words="is full", remedy="edgek.dev/run=",
    ),
    Case(
        **_OF_ALL | {"mended": _kit_names("/mnt/backup")}, field="`repository`", state=WARNING,
        when="Its recovery kit names another one.", broken=_kit_names("/mnt/old"),
        words="kit names /mnt/old", remedy="edgek protect --to /mnt/backup --kit",
    ),
    Case(
        **_OF_ALL, field="`schedule`", when="A run has not begun ten minutes after its time.",
        broken=later(3600 + 601), words="was missed",
    ),
    Case(
        **_OF_ALL, field="`schedule`", state=WARNING,
        when="The last run lacks a part-time host's data, and none was complete in the last week.",
        broken=_ran(phase=PARTIAL, facts={AWAITED: "n3"}), words="none has been complete",
        remedy="switch host n3 on",
    ),
    Case(
        **_OF_HOME, when="Its home node has become unreachable during a run.", state="Settling",
        broken=steps(_ran(phase="Running"), _home_fails),
    ),
    Case(
        **_OF_HOME, when="The same, and the run began over ten minutes ago.",
        broken=steps(_ran(phase="Running"), _home_fails, later(601)),
    ),
    Case(**_OF_HOME, when="Its home node is unreachable.", state=WARNING, broken=_home_fails),
    Case(
        **_OF_ALL, field="`paths`", when="A path has no files, and never had any.", state=WARNING,
        broken=_ran(warnings=["path n1:/mnt has no files"]), words="/mnt", remedy="mount its disk",
    ),
    Case(
        **_OF_ALL, field="`selector`", when="It matches no claim.", words="no claim matches",
        broken=_ran(selector={"matchLabels": {"typo": "yes"}}), remedy="label the claims",
    ),
    Case(
        **_OF_ALL, field="`suspend`", when="It is suspended.", broken=_ran(suspend=True),
        state=WARNING, words="saves nothing", remedy="edgek patch",
    ),
)  # fmt: skip
