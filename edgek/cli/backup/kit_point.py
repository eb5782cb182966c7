"""Opens a recovery kit's repository, and chooses the point in time to start again from."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from edgek.cli.backup import probing
from edgek.cli.backup.archive import Backup
from edgek.cli.backup.kit import Kit
from edgek.cli.backup.repository import Repository
from edgek.cli.failure import Failure
from edgek.cli.projects import local_time
from edgek.document import Doc
from edgek.security.authority import fingerprint
from edgek.storage.offsite import layout, states

_MOVED = "if the repository is elsewhere now, name it with --repository"


class Choice(NamedTuple):
    point: Doc  # as `edgek backup list` shows it
    backup: Backup
    warnings: list[str]


def require_access(kit: Kit, node: str, agree: Callable[[Iterable[str]], None]) -> None:
    """Check the programs and a disk's directory, whose owner a new installation may not be."""
    answer = probing.probe(node, kit.repository, {})
    probing.require_programs([answer])
    if answer["state"] == states.NO_DIRECTORY:
        message = f"the repository {kit.repository} is not on this host"
        raise Failure(message, f"mount its disk there; {_MOVED}")
    if answer["state"] in (states.CLOSED, states.BLOCKED):
        command = probing.directory_command(kit.repository, answer)
        agree([f"{kit.repository} must belong to the user edgek: {probing.shown(command)}"])
        probing.run(command, node)


def site_of(backup: Backup) -> str:
    return fingerprint(backup.authority["certificate"].encode()).hex()


def choose(kit: Kit, source: Repository, wanted: str | None) -> Choice:
    """Return the wanted point, or the newest complete one of the kit's site. Raises Failure.

    Each restore gives the site another cluster id, and other sites may share the repository."""
    try:
        points = source.points()
    except Failure as failure:
        raise Failure(failure.message, failure.hint or _MOVED) from None
    if wanted is not None:
        point = next((each for each in points if each["id"] == wanted[: layout.ID_CHARS]), None)
        if point is None:
            raise Failure(f"the repository has no point {wanted}", _listing(points))
        backup = source.contents(point["id"])
        foreign = ["that point is of another site than the kit."]
        return Choice(point, backup, [] if site_of(backup) == kit.site else foreign)
    points = [point for point in points if point["schedule"] == kit.schedule]
    newest = {point["cluster"]: point for point in points if point["complete"]}
    candidates = sorted(newest.values(), key=lambda point: point["time"])
    while candidates:
        point = candidates.pop()
        backup = source.contents(point["id"])
        if site_of(backup) == kit.site:
            return Choice(point, backup, _warnings(kit, source, point, points, candidates))
    raise Failure("the repository has no complete backup of the kit's site", _listing(points))


def _warnings(
    kit: Kit, source: Repository, point: Doc, points: Sequence[Doc], others: Sequence[Doc]
) -> list[str]:
    own = [each for each in points if each["cluster"] == point["cluster"]]
    warnings = []
    if own[-1] is not point:
        warnings.append(f"a newer point is only partial; to see what it has: {_option(own[-1])}")
    for other in (other for other in others if other["time"] > own[0]["time"]):
        if site_of(source.contents(other["id"])) == kit.site:
            warnings.append(
                "two clusters of this site have made backups at the same time, as when the old "
                f"hosts ran on after a restore; for the other one: {_option(other)}"
            )
    return warnings


def _option(point: Doc) -> str:
    return f"--point {point['id']} ({local_time.show(point['time'])})"


def _listing(points: Sequence[Doc]) -> str:
    lines = [_option(p) + ("" if p["complete"] else ", partial") for p in points[-10:]]
    return "\n    ".join(["choose one; --dry-run says what it lacks:", *lines]) if lines else _MOVED
