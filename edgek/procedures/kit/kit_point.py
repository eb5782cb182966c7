"""Opens a recovery kit's repository, and chooses the point in time to start again from."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import cache, partial
from typing import NamedTuple

from edgek.api.answers.backups import RepositoryPoint
from edgek.client import caller
from edgek.client.console import Choice as Answer
from edgek.client.console import Console, Question, Undecided, say_lines
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import backups
from edgek.cluster.security.authority import fingerprint
from edgek.procedures import chooser, local_time
from edgek.procedures.backups import doubts, saved_projects
from edgek.procedures.backups.archive import Backup
from edgek.procedures.backups.repository import Repository
from edgek.procedures.kit import probing, unfinished
from edgek.procedures.kit.kits import Kit
from edgek.storage.offsite import layout, states

_MOVED = "if the repository is elsewhere now, name it with --repository"


class PointChoice(NamedTuple):
    point: RepositoryPoint
    backup: Backup
    warnings: list[str]
    older: Mapping[str, PointChoice] = {}  # the origin of each project that is not of that point
    history: _History | None = None  # It is None if a person has named the point.
    is_chosen: bool = False  # A person has chosen this origin of one project.
    rivals: Sequence[RepositoryPoint] = ()  # the last point of each cluster that ran beside its own


def require_access(
    client: Client, kit: Kit, node: str, console: Console, agree: probing.Agree
) -> None:
    """Check the programs and a disk's directory, whose owner a new installation may not be."""
    answer = backups.probe(client, node, kit.repository, {})
    probing.require_programs([answer])
    if answer["state"] == states.NO_DIRECTORY:
        message = f"the repository {kit.repository} is not on this host"
        raise Failure(message, f"mount its disk there; {_MOVED}")
    if answer["state"] not in (states.CLOSED, states.BLOCKED):
        return
    try:
        command = probing.directory_command(client, kit.repository, answer)
        agree([f"{kit.repository} must belong to the user edgek: {probing.shown(command)}"])
        probing.run(client, command, node)
    except probing.NotWritable as failure:
        if not answer["disk"].get("isReadable"):
            raise
        remedy = f"The restore only reads it. For new backups, {failure.hint}"
        say_lines(console, [f"Warning: {failure.message}.", remedy])


def site_of(backup: Backup) -> str:
    return fingerprint(backup.authority["certificate"].encode()).hex()


def choose(
    kit: Kit, source: Repository, wanted: str | None, ignored_cluster: str = "", cluster: str = ""
) -> PointChoice:
    """Return the wanted point, or else the newest of the kit's site or of its `cluster`. Raises
    Failure.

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
        return PointChoice(point, backup, [] if site_of(backup) == kit.site else foreign)
    points = [
        p for p in points if p["schedule"] == kit.schedule and p["cluster"] != ignored_cluster
    ]
    history = _History(kit, source, _leading_to(cluster, points) if cluster else points)
    newest = next(filter(history.is_of_site, reversed(history.points)), None)
    if newest is None:
        raise Failure("the repository has no backup of the kit's site", _listing(points))
    if cluster and newest["cluster"] != cluster:
        raise Failure(f"the cluster {cluster} is of another site than the kit", _listing(points))
    return _completed(history, newest)


def _leading_to(cluster: str, points: Sequence[RepositoryPoint]) -> list[RepositoryPoint]:
    """Return a cluster's points, after those from before its first one. Raises Failure."""
    own = [point for point in points if point["cluster"] == cluster]
    if not own:
        raise Failure(f"the repository has no backup of the cluster {cluster}", _listing(points))
    return [*points[: points.index(own[0])], *own]


def choose_cluster(choice: PointChoice, decide: chooser.Decide) -> str:
    """Return the cluster that a person goes on from, if several of the site have run at the same
    time. Each has writes that the others lack. Raises Undecided."""
    offered = {}
    for number, point in enumerate((choice.point, *choice.rivals), 1):
        cluster = point["cluster"]
        text = f"go on from the cluster {cluster}, {_described(choice, point)}"
        offered[Answer(str(number), text, caller.current.again("--cluster", cluster))] = cluster
    fact = (
        f"{len(offered)} clusters of this site have made backups at the same time, as when the old "
        "hosts ran on after a restore. Each lacks what another has written since."
    )
    return offered[decide(Question([fact], list(offered)))]


def _described(choice: PointChoice, last: RepositoryPoint) -> str:
    """Tell a cluster by the time of its backups, and by the host that has made the last one."""
    assert choice.history is not None
    first = next(point for point in choice.history.points if point["cluster"] == last["cluster"])
    node = choice.history.contents(last["id"]).header["node"]
    since, until = local_time.show(first["time"]), local_time.show(last["time"])
    return f"with the host {node} and backups from {since} to {until}"


class _History:
    """The points of the kit's schedule, oldest first. Each read takes a run of restic, so a point
    is read once at most, and only one point tells the site of a cluster."""

    def __init__(self, kit: Kit, source: Repository, points: Sequence[RepositoryPoint]) -> None:
        self.points = points
        self.contents = cache(source.contents)
        self._site = kit.site
        self._sites = dict[str, str]()  # by cluster

    def is_of_site(self, point: RepositoryPoint) -> bool:
        if point["cluster"] not in self._sites:
            self._sites[point["cluster"]] = site_of(self.contents(point["id"]))
        return self._sites[point["cluster"]] == self._site


def _completed(history: _History, newest: RepositoryPoint) -> PointChoice:
    """Take each project that the newest point lacks in part from its own newest whole point, and
    likewise each that still waited for the choice of its backup when that point was made."""
    backup = history.contents(newest["id"])
    older = {}
    awaited = unfinished.left_out_of(backup).difference(saved_projects.with_data(backup))
    for project in sorted({*saved_projects.partial(newest, backup), *awaited}):
        if whole := _newest_whole(history, project, backup):
            older[project] = whole
            backup = saved_projects.with_project(backup, whole.backup, project)
    backup = saved_projects.with_lacking_images(backup, history.points)
    lacking = sorted(awaited.difference(older))
    warnings = [f"an earlier restore has left out {name}, and so does this." for name in lacking]
    return PointChoice(newest, backup, warnings, older, history, rivals=_rivals(history, newest))


def past_doubts(
    choice: PointChoice, projects: Iterable[str], stated: Mapping[str, str], decide: chooser.Decide
) -> tuple[PointChoice, dict[str, Undecided]]:
    """Take each project from its `stated` point, or from the one that a person chooses if its
    newest is in doubt. Also return the refusal of each project without a choice."""
    refusals = dict[str, Undecided]()
    if (history := choice.history) is None:
        return choice, refusals
    backup, older = choice.backup, dict(choice.older)
    points = list(filter(history.is_of_site, history.points))
    for project in projects:
        origin = older.get(project, choice)
        earlier = points[: points.index(origin.point) + 1]
        command = partial(chooser.with_point, project)
        point: RepositoryPoint | None
        try:
            if project in stated:
                point = doubts.stated_point(project, points, stated[project])
            else:
                point = doubts.earlier_point(project, earlier, origin.backup, decide, command)
        except Undecided as refusal:
            refusals[project] = refusal
            continue
        if point and point is not origin.point:
            older[project] = PointChoice(point, history.contents(point["id"]), [], is_chosen=True)
            backup = saved_projects.with_project(backup, older[project].backup, project)
    return choice._replace(backup=backup, older=older), refusals


def _newest_whole(history: _History, project: str, newest: Backup) -> PointChoice | None:
    for point in reversed(history.points):
        if saved_projects.may_be_whole(point, project) and history.is_of_site(point):
            backup = history.contents(point["id"])
            if project not in saved_projects.partial(point, backup):
                is_usable = saved_projects.fits(newest, backup, project)
                return PointChoice(point, backup, []) if is_usable else None
    return None


def _rivals(history: _History, newest: RepositoryPoint) -> list[RepositoryPoint]:
    """Return the last point of each other cluster of the site that went on after this one began."""
    first = next(point for point in history.points if point["cluster"] == newest["cluster"])
    last = {point["cluster"]: point for point in history.points}
    return [
        other
        for other in last.values()
        if other is not newest and other["time"] > first["time"] and history.is_of_site(other)
    ]


def _option(point: RepositoryPoint) -> str:
    return f"--point {point['id']} ({local_time.show(point['time'])})"


def _listing(points: Sequence[RepositoryPoint]) -> str:
    lines = [_option(p) + ("" if p["complete"] else ", partial") for p in points[-10:]]
    return "\n    ".join(["choose one; --dry-run says what it lacks:", *lines]) if lines else _MOVED
