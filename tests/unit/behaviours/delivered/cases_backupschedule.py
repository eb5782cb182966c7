"""BackupSchedules. The loop that writes these statuses is tested in tests/shell/agent."""

import json

from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.machinery import times
from edgek.store.api import PutStatus
from tests.support.offsitekit import backup_schedule
from tests.unit.behaviours.delivered.case import WARNING, Case, later


def _ran(*problems, **spec):
    def step(cluster):
        cluster.apply(json.dumps(backup_schedule(schedule="@every 1h", **spec)))
        found = cluster.snapshot.get(BackupSchedule, "", "nightly")
        status = {
            "phase": "Failed" if problems else "Succeeded", "problems": problems,
            "startTime": times.epoch_to_wire(cluster.now),
            "observedGeneration": found.metadata.generation,
        }  # fmt: skip
        cluster.commit(PutStatus(found.key, status))
        cluster.settle()

    return step


_OF_ALL = {"kind": "BackupSchedule", "name": "nightly", "healthy": _ran(), "mended": _ran()}

CASES = (
    Case(
        **_OF_ALL, field="`repository`", when="The last run or its check has failed.",
        broken=_ran("the repository is full"), words="is full", remedy="edgek.dev/run=",
    ),
    Case(
        **_OF_ALL, field="`schedule`", when="A run has not begun ten minutes after its time.",
        broken=later(3600 + 601), words="was missed",
    ),
    Case(
        **_OF_ALL, field="`suspend`", when="It is suspended.", broken=_ran(suspend=True),
        state=WARNING, words="saves nothing", remedy="edgek patch",
    ),
)  # fmt: skip
