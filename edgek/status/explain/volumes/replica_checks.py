"""Says what the checks of a replica have found, and what a person can do about it."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import FileName, Step, Steps, edgek, remedy_of, shell_word
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import replica_checks, replicas
from edgek.controllers.settled import UNSETTLED, Explanation, Verdict, seconds_since
from edgek.projects import wording
from edgek.status.explain.volumes import claim_words
from edgek.status.printers.ages import human
from edgek.util.humanize import counted


def told(
    replica: VolumeReplica, snapshot: Snapshot, rest: str, now: str = ""
) -> Explanation | None:
    claim = replicas.claim_of(replica, snapshot)
    return claim_words.told(claim, snapshot, rest, now, "The replica of the") if claim else None


def findings(
    replica: VolumeReplica, snapshot: Snapshot, noun: str = "node"
) -> Iterator[tuple[str, Steps]]:
    """Yield each finding with the steps that end it."""
    check, volume = replica_checks.current(replica), replicas.volume_of(replica, snapshot)
    if check is None or volume is None or volume.epoch() != check.epoch:
        return
    project, claim, node = replica.key.namespace, replica.spec.claim_name, check.node
    for file in check.differing:
        inside = claim if volume.only() else f"{claim}/{file.name()}"
        name = shell_word(wording.place_name(project, inside, snapshot))
        path = FileName(f"{claim}:{file.name()}")
        take = edgek("project", "restore", project, f"replica-{node}", "--file", path)
        anew = command("annotate", replica.key, f"{replica_checks.request_for(file)}=true")
        yield (
            f"{name} differs from its replica on {noun} {node}, though neither was changed; "
            "both stay as they are",
            (
                Step("run", take, condition="to take the replica's version"),
                Step("run", anew, condition="to copy the live one anew"),
            ),
        )
    if check.damage:
        step = f"check the disk of host {node}; the next pass copies these files anew by itself"
        yield f"the copy on {noun} {node} is damaged: {check.damage}", (Step(step),)
    if check.unnamed:
        text = f"{counted(check.unnamed, 'more file')} differed from the replica on {noun} {node}"
        again = edgek("protect", "--check")
        yield text, (Step("once the named files are mended,", again, " names the next"),)


def verdict(replica: VolumeReplica, snapshot: Snapshot, now: float) -> Verdict | None:
    """Return the verdict of a replica with findings, or None."""
    found, check = list(findings(replica, snapshot)), replica_checks.current(replica)
    if not (found and check):
        return None
    (reason, steps), *others = found
    more = ""
    if others:
        more = f"`{command('why', replica.key)}` has {counted(len(others), 'more finding')}"
        reason += f"; {more}"
    words = told(replica, snapshot, f": {next(findings(replica, snapshot, 'host'))[0]}", more)
    return Verdict(UNSETTLED, reason, seconds_since(check.time, now), remedy=steps, told=words)


def verdict_without_source(
    replica: VolumeReplica, why: str, snapshot: Snapshot, since_s: float
) -> Verdict | None:
    """Return the verdict of a damaged replica that no pass can repair, and `why`, or None."""
    check, volume = replica_checks.current(replica), replicas.volume_of(replica, snapshot)
    if check is None or not check.damage:
        return None
    claim = f"{replica.key.namespace}/{replica.spec.claim_name}"
    go_on = edgek("volume", "recover", claim, "--from", "replica", "--node", check.node)
    if volume and replicas.is_lost(volume.node(), snapshot):
        go_on = edgek("node", "failover", volume.node())
    asked = " in a terminal, and answer its question"
    step = Step("run", go_on, asked, condition="to go on with it all the same")
    reason = f"{why}, and the copy on node {check.node} is damaged: {check.damage}"
    fact = f" on host {check.node} is damaged: {check.damage}"
    words = told(replica, snapshot, fact, "The live data is out of reach, so no pass repairs it")
    return Verdict(UNSETTLED, reason, since_s, remedy=step, told=words)


def lines(replica: VolumeReplica, snapshot: Snapshot, now: float) -> Iterator[str]:
    """Yield what `why` says: the age of the last check, and the findings that the verdict lacks."""
    check = replica_checks.current(replica)
    if check and check.time:
        age, files = human(seconds_since(check.time, now)), counted(check.files, "file")
        yield f"it was checked {age} ago, against its listing and by the contents of {files}"
    else:
        yield "it has not been checked yet; that is done once a week"
    if obstacle := replica_checks.obstacle(replica, snapshot):
        yield f"it cannot be checked now: {obstacle}"
    for text, steps in list(findings(replica, snapshot))[1:]:
        yield f"{text}; {remedy_of(steps)}"
