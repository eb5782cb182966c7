"""The step that sets up backups and replicas with `edgek protect`, or runs that again."""

import json
import time

from tests.soak.observations import Span
from tests.soak.owner import Copy, Owner
from tests.soak.rules import Violation
from tests.soak.steps.catalog import step
from tests.soak.terminal import seconds


@step(4, Owner.is_undamaged, ("backup", "both"))
def protect(owner: Owner, what: str) -> None:
    flags = " --replicas" if what == "both" else ""
    owner.backup = None
    done = owner.should(f"protect --to {owner.hosts.repository}{flags} --yes --timeout 3m -o json")
    owner.has_schedule = bool(owner.must("get backupschedules -o json").items())
    if not done.ok:
        return
    report = json.loads(done.out)
    places = [place for project in report["projects"] for place in project["places"]]
    saved = {f"{place['namespace']}/{place['name']}": place for place in places}
    for claim in owner.claims():
        place = saved.get(claim, {})
        if place.get("lastBackupKnown") is False:  # An accident has struck the report.
            return
        if not place.get("lastBackup") or seconds(place["lastBackup"]) < int(owner.began):
            owner.judge([Violation(5, "no-backup", f"{claim} has no new backup")])
        if flags and not owner.strike and not place.get("lastReplica"):
            owner.judge([Violation(5, "no-replica", f"{claim} has no replica")])
    if len(report["backups"]) != 1:
        owner.judge([Violation(5, "doubled", "there is more than one BackupSchedule")])
    owner.backup = Copy("offsite", Span(owner.began, time.time()), owner.live_version())
