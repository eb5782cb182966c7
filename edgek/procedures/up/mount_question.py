"""Asks before a service starts on a missing folder, or on other data than it had.

`MountPlan` compares, words the question and carries out the answer. Only `prepare` and
`note_left` change anything.
"""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import time
from collections.abc import Collection, Iterable, Sequence
from functools import partial
from pathlib import Path

from edgek.api.document import Doc, Document
from edgek.api.kinds.persistentvolume import ONLY
from edgek.api.kinds.persistentvolumeclaim import LEFT_AT
from edgek.api.machinery import times
from edgek.client import caller, kinds
from edgek.client.console import Choice, Console, Question, decide
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client
from edgek.client.routes import projects
from edgek.procedures.manifests import compose, origin, survey
from edgek.procedures.up import disk
from edgek.projects.compose.data import mount_lists, mounts
from edgek.projects.compose.data.mounts import Finding, Mount, MountPlace, State
from edgek.projects.compose.host import Host
from edgek.projects.compose.project import Project
from edgek.projects.membership import compose_project

SWITCH = "--switch-data"


class MountPlan:
    """What an apply or a start would do to the data of one project's services."""

    def __init__(
        self,
        client: Client,
        namespace: str,
        host: Host,
        docs: Sequence[Document],
        project: Project | None = None,
        starting: Collection[str] | None = None,
    ) -> None:
        """`docs` are the project's objects, and `project` its files if they are applied.

        A service that is not among those `starting` counts if it leaves its data, because the apply
        records the files, and after a `down` only that record has its mounts."""
        self._client = client
        self._namespace = namespace
        self._claims = mount_lists.folders(host, docs)
        node = compose.local_node()
        folder = os.path.realpath(project.folder) if project and node else ""
        written = mount_lists.of_files(project, folder, host) if project and folder else ()
        new = mount_lists.stated(docs, host, written)
        old = mount_lists.present(host)
        if project and any(mount.service not in (host.services or ()) for mount in new):
            old += self._of_removed_services(host)
        self._disk = disk.inspect(client, node, folder, [*old, *new], self._claims)
        found = [
            it
            for it in mounts.compare(old, new, self._claims, self._disk)
            if starting is None or it.mount.service in starting or it.state is State.LEFT
        ]
        self.missing = _by_place(found, State.MISSING)
        self.linked = _by_place(found, State.LINKED)
        self.left = [it for it in found if it.state is State.LEFT]
        self._left_claims = sorted({it.place.volume for it in self.left}.intersection(host.claims))
        self._moved = _by_place(found, State.MOVED)
        self._forbidden = {
            it.place for it in found if it.state is State.MISSING and it.mount.must_exist
        }

    def _of_removed_services(self, host: Host) -> list[Mount]:
        with tolerating("Forbidden"):
            record = projects.recorded_files(self._client, self._namespace)
            return mount_lists.of_removed_services(record, host)
        return []

    def question(self, stated: Collection[str], *, follows_links: bool) -> Question | None:
        """Return what is left to ask after the `stated` values of --switch-data."""
        linked = [it for it in self.linked if it.switch() not in stated or not follows_links]
        left = [it for it in self.left if it.switch() not in stated]
        obstacles = self._obstacles(follows_links=follows_links)
        if not (self.missing or linked or left or obstacles):
            return None
        facts = [self._absence(it.place) for it in self.missing]
        facts += map(self.link_fact, self.linked if obstacles else linked)
        facts += dict.fromkeys(it.leaving() for it in left)
        if obstacles:
            return Question(facts, (), obstacles[0])
        texts, remedies, steps = [], [], []
        if self.missing:
            texts.append("start empty")
            remedies.append("put the folder back")
            steps.append(shlex.join(_mkdir([it.place.path for it in self.missing])))
        if linked:
            texts.append("use the data there")
            remedies.append("put the folder back in place of the link")
        if left:
            texts.append("go on without that data")
            remedies.append("put the mount back as it was")
        steps.append(caller.current.again(*_switch_options([*linked, *left])))
        choice = Choice("", " and ".join(texts), " && ".join(steps))
        return Question(facts, [choice], ", and ".join(remedies))

    def _absence(self, place: MountPlace) -> str:
        if place in self._forbidden:
            return f"{place.path} is missing, and its mount has `create_host_path: false`."
        return f"The data {'file' if self._is_file(place) else 'folder'} {place.path} is missing."

    def link_fact(self, link: Finding) -> str:
        """Say what has become of a claim's folder."""
        written = mounts.as_written(self._claims[link.place.volume], self._disk.project_folder)
        if written == link.other.path:
            return f"{written} is a folder again, and its data was in {link.place.path}."
        return f"{written} has become a link to {link.other.path}."

    def _obstacles(self, *, follows_links: bool) -> list[str]:
        """Return the remedy for each finding that no answer could settle."""
        remedies = []
        for moved in self._moved if self.missing else ():
            remedies.append(origin.how_to_move(self._namespace, "", moved.other.path, ""))
        for place in (it.place for it in self.missing):
            if place in self._forbidden:
                remedies.append("create it, or put it back")
            elif self._is_file(place):
                remedies.append("put the file back")
            elif self._disk.real(place.path) != place.path and os.path.islink(place.path):
                remedies.append(f"bring back {self._disk.real(place.path)}, to which it links")
        verb = partial(caller.current.other, "compose", "-p", self._namespace)
        if self.linked and not follows_links:
            up = verb("up", "-d", *_switch_options(self.linked))
            remedies.append(f"to use the data there, run `{up}` in the project's folder")
        if self._is_open([it.place for it in (*self.missing, *self.linked)]):
            stop = verb("stop")
            remedies.append(
                f"a service still has the old folder open, so put that back, or first run `{stop}`"
            )
        return remedies

    def _is_file(self, place: MountPlace) -> bool:
        return place.volume in self._claims and ONLY in self._claims[place.volume].marks

    def _is_open(self, places: Sequence[MountPlace]) -> bool:
        """Return whether a running container has mounted one of the places."""
        if not places:
            return False
        pods = self._client.get(kinds.find("Pod").path(self._namespace))["items"]
        names = {place.volume or place.path for place in places}
        return any(names & _sources(pod) for pod in pods if _runs(pod))

    def prepare(self, console: Console) -> None:
        """Create the missing folders, once a person has chosen that. Raises Failure."""
        for place in (it.place for it in self.missing):
            make_folder(Path(place.path))
            console.note(f"Created {place.path}")
            if place.volume and not place.part:
                self._note(place.volume)

    def note_left(self) -> None:
        """Record that leaving these claims was meant, so that `status` does not warn of it."""
        for claim in self._left_claims:
            self._note(claim)

    def _note(self, claim: str) -> None:
        patch = {"metadata": {"annotations": {LEFT_AT: times.epoch_to_wire(time.time())}}}
        with tolerating("NotFound", "Forbidden"):
            self._client.patch(kinds.find("pvc").path(self._namespace, claim), patch)


def before_start(
    client: Client, console: Console, workloads: Sequence[Document], *, dry_run: bool
) -> None:
    """Ask about the missing folders of the Compose services among these workloads, which are about
    to start as they are. Raises Undecided."""
    plans = []
    for namespace in sorted(set(map(compose_project, workloads)) - {""}):
        host = survey.host(client, compose.local_node(), namespace, pulls=None)
        docs = [doc for doc in workloads if compose_project(doc) == namespace]
        policies = survey.readable(client, "WorkloadPolicy", namespace)
        docs += ({**doc, "kind": "WorkloadPolicy"} for doc in policies)
        plan = MountPlan(client, namespace, host, docs)
        if question := plan.question((), follows_links=False):
            decide(console, question, yes=False, dry_run=dry_run)
            plans.append(plan)
    for plan in plans:
        plan.prepare(console)


def make_folder(path: Path) -> None:
    """Create a removed folder as Docker does, which the agent never would. Raises Failure."""
    from edgek.procedures.hosts import local_files

    try:
        local_files.make_folders(path)
    except OSError as error:
        words = ["sudo", "mkdir", "-p", str(path)]
        sudo_helps = isinstance(error, PermissionError) and shutil.which("sudo")
        if not sudo_helps or subprocess.run(words).returncode:
            hint = f"put it back, or to start empty, run `{shlex.join(words)}`"
            raise Failure(f"create the missing folder {path}: {error.strerror}", hint) from None


def _mkdir(paths: Sequence[str]) -> list[str]:
    """Return the command that creates these folders, with sudo if this user could not."""
    parents = (next(filter(os.path.exists, Path(path).parents)) for path in paths)
    words = ["mkdir", "-p", *paths]
    may_write = "SUDO_USER" not in os.environ and all(os.access(it, os.W_OK) for it in parents)
    return words if may_write else ["sudo", *words]


def _switch_options(findings: Iterable[Finding]) -> list[str]:
    values = dict.fromkeys(it.switch() for it in findings)
    return [word for value in values for word in (SWITCH, value)]


def _by_place(findings: Iterable[Finding], state: State) -> list[Finding]:
    """Return one finding in this state for each place, which several services may mount."""
    return list({it.place: it for it in findings if it.state is state}.values())


def _runs(pod: Doc) -> bool:
    statuses = pod.get("status", {}).get("containerStatuses", ())
    return any("running" in status.get("state", ()) for status in statuses)


def _sources(pod: Doc) -> set[str]:
    """Return the claims and the host paths that a pod mounts."""
    volumes = pod["spec"].get("volumes", ())
    claims = {it.get("persistentVolumeClaim", {}).get("claimName") for it in volumes}
    return (claims | {it.get("hostPath", {}).get("path") for it in volumes}) - {None}
