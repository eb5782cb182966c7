"""Builds the kustomizations and Compose projects of the manifests folder.

A project counts as one file, which has the name of its kustomization or Compose file (its head).
It is built again when a file that it uses has changed and all of them have settled.

Files that arrive before their kustomization count as plain manifests. If a folder loses its
kustomization, its objects stay and its other files are not applied. To make it a folder of plain
manifests, remove its link until the objects are gone. The host is Unsettled while the
kustomization is missing.

After an upgrade, a Compose project may be held until one of its files is saved. See
`sources/upgrade_hold.py`.
"""

from __future__ import annotations

import json
import logging
import os
import shlex
import time
from collections.abc import Callable, Collection
from hashlib import blake2b
from pathlib import Path

import trio
from attrs import Factory, define

from edgek import __version__
from edgek.api.kinds.node import MANIFEST_HELD, MANIFEST_PENDING
from edgek.api.manifest import Manifest
from edgek.api.stored import data_switch
from edgek.api.stored.project_record import ProjectRecord
from edgek.config import Config
from edgek.errors import Invalid
from edgek.projects.compose.names import VARIABLE_PREFIX, files_in
from edgek.sources import process, upgrade_hold
from edgek.sources.cluster import SourceCluster
from edgek.sources.filedrop import upgrade, watching
from edgek.sources.filedrop.commits import author_of
from edgek.sources.filedrop.core import UNSURE, Applied, ManifestFile
from edgek.sources.filedrop.reading import ERRORS_SHOWN_MAX, KUSTOMIZATIONS, Read, explain, shown
from edgek.sources.tree import Stamp, stamp
from edgek.util.classes import evolve

log = logging.getLogger(__name__)

_CHANGING = Read(None, changing=True)


@define
class _Project:
    seen: ManifestFile
    manifests: tuple[Manifest, ...]  # only until they are applied
    inputs: dict[str, Stamp]
    uses: frozenset[str]  # the real paths of `inputs`
    unfollowed: str  # the warnings about variables such as COMPOSE_FILE
    records: tuple[ProjectRecord, ...]  # of its own files, only until they are applied
    awaited: tuple[str, ...] = ()  # the images to pull before it is applied
    has_pulled: bool = False  # Their pull has ended, whether or not it succeeded.
    definitions: tuple[str, ...] = ()  # as in `Built`
    is_saved: bool = False  # One of its files has changed since this agent first built it.


@define
class Projects:
    _config: Config
    _watcher: watching.DirectoryWatcher
    _applied: Callable[[str], Applied | None]
    _cluster: SourceCluster
    _nursery: trio.Nursery
    _built: dict[str, _Project] = Factory(dict)
    parts: dict[str, str] = Factory(dict)  # files that are not applied by themselves -> their head
    unused: dict[str, str] = Factory(dict)  # by file, a message about what a project does not use

    async def resolve(self, name: str, found: Read, *, applied: bool, parse: bool) -> Read:
        """What a file counts as, given the project that it is or lies beside. `applied` says that
        it has a record, and `parse` that its manifests are needed."""
        head = found.head
        unreadable = found.seen is not None and not found.seen.hash
        if head != name and not unreadable and name in self._built:
            del self._built[name]
            self._follow(name, ())
        if not head and found.seen and name in self.parts and not self._watcher.is_quiet():
            return _CHANGING  # Its head may come back, as during a checkout.
        project = await self._current(head, parse=parse and head == name) if head else None
        if head and project is None:
            return _CHANGING
        self.parts.pop(name, None)
        self.unused.pop(name, None)
        if project is None:
            return found
        if head == name:
            if project.unfollowed:
                self.unused[name] = project.unfollowed
            return Read(project.seen, manifests=project.manifests)
        path = self._config.manifests_dir / name
        used = await trio.to_thread.run_sync(os.path.realpath, path) in project.uses
        if (
            not used
            and found.seen is not None
            and (not found.foreign or (applied and found.seen.error))
        ):
            return found
        self.parts[name] = head
        why = f"not applied, because {shown(head)} does not use it"
        if not used and applied:
            message = f"{shown(name)}: {why}; its objects stay until it is listed there or removed"
            return Read(ManifestFile("", error=message))
        if not used and not project.seen.error:
            self.unused[name] = why
        return Read(None)

    def is_head(self, name: str) -> bool:
        return name in self._built

    async def rebuilt(self, head: str) -> Read:
        """Build a project only to look at its objects. The result is not kept, and not applied."""
        project = await self._build(head, self._built[head], has_pulled=True)
        return Read(project.seen, manifests=project.manifests)

    def take_over(self, applied: Collection[str]) -> bool:
        """Whether a file was applied by itself, and the project that replaces it is not yet."""
        return any(part in applied and head not in applied for part, head in self.parts.items())

    def uses(self, folder: str) -> bool:
        below = os.path.realpath(self._config.manifests_dir / folder) + "/"
        return any(path.startswith(below) for one in self._built.values() for path in one.uses)

    def is_compose(self, head: str) -> bool:
        return head in self._built and os.path.basename(head) not in KUSTOMIZATIONS

    def definitions(self, head: str) -> list[str]:
        """Return the files that can decide which objects a project has, and what those may do."""
        if head not in self._built:
            return []
        inputs = self._built[head].inputs
        if os.path.basename(head) in KUSTOMIZATIONS:
            return list(inputs)
        by_name = [path for path in inputs if path.endswith(("/.env", ".yaml", ".yml"))]
        return [*by_name, *self._built[head].definitions]

    def records(self, head: str, digest: str) -> tuple[ProjectRecord, ...]:
        """Return the record of a Compose project's files, if they gave objects with this hash."""
        project = self._built.get(head)
        return project.records if project and project.seen.hash == digest else ()

    def release(self) -> None:
        for name in self._built.keys() - self._watcher.due():
            self._built[name].manifests = ()
            self._built[name].records = ()

    async def _current(self, head: str, *, parse: bool) -> _Project | None:
        """The project as its files are now, or None while they are changing."""
        project = self._built.get(head)
        has_pulled = is_saved = False
        if project is not None:
            same, settled = await trio.to_thread.run_sync(self._compare, project)
            if not settled:
                return None
            has_pulled = same and project.has_pulled
            is_outdated = not same or (has_pulled and project.awaited)
            if not is_outdated and (project.manifests or project.seen.error or not parse):
                return project
            is_saved = project.is_saved or not same
        before, project = project, await self._build(head, project, has_pulled=has_pulled)
        project.is_saved = is_saved
        self._built[head] = project
        if self._is_held(head, project):
            project.seen, project.manifests = self._held(head, project.seen), ()
        if project.awaited:
            self._nursery.start_soon(self._pull, head, project)
        if before is None or (before.seen, before.uses) != (project.seen, project.uses):
            self._follow(head, project.inputs)
        return project if all(await trio.to_thread.run_sync(self._compare, project)) else None

    async def _pull(self, head: str, project: _Project) -> None:
        """Pull a project's images while other files are applied, and have it read again."""
        await self._cluster.pull(project.awaited)
        project.has_pulled = True
        self._watcher.look_at(head)

    def _is_held(self, head: str, project: _Project) -> bool:
        """Whether another release applied these very files, and they now give something else."""
        applied = self._applied(head)
        if project.is_saved or applied is None or not self.is_compose(head):
            return False
        if applied.origin.release == __version__ or applied.hash in ("", UNSURE):
            return False
        if applied.hash == project.seen.hash:
            return False
        store, author = self._cluster.store, author_of(head, self._config.node_name)
        return not any(upgrade_hold.is_edited(store, files, author) for files in project.records)

    def _held(self, head: str, now: ManifestFile) -> ManifestFile:
        """Return the state of a held project, given what its files would give now."""
        kept = f"{shown(head)}: it keeps its objects as they are, because"
        if now.error and now.reason != MANIFEST_PENDING:
            message = f"{kept} {upgrade_hold.REFUSED}; correct it: {now.error}"
        else:
            file = shlex.quote(shown(str(self._config.manifests_dir.absolute() / head)))
            message = (
                f"{kept} {upgrade_hold.DIFFERS}; to apply it, which may restart its services, "
                f"run `sudo touch {file}`"
            )
        return ManifestFile("", now.keys, error=message, reason=MANIFEST_HELD)

    def _follow(self, head: str, inputs: Collection[str]) -> None:
        """Watches a project's files. Those beside it are looked at again after the new listing."""
        self._watcher.inputs = {**self._watcher.inputs, head: tuple(inputs)}
        self._watcher.start_over()

    def _compare(self, project: _Project) -> tuple[bool, bool]:
        """Whether its files are as they were when it was built, and whether they have settled."""
        now = {path: stamp(path) for path in project.inputs}
        gone = [stamp(os.path.dirname(p)) for p in now if project.inputs[p] and not now[p]]
        ages = (abs(time.time() - one[0] / 1e9) for one in (*now.values(), *gone) if one)
        return now == project.inputs, all(age >= watching.SETTLE_S for age in ages)

    async def _build(self, head: str, before: _Project | None, *, has_pulled: bool) -> _Project:
        file = self._config.manifests_dir.absolute() / head
        own, root, path, name = await trio.to_thread.run_sync(_locate, file)
        built = await process.build(
            root,
            path,
            name=name,
            node=self._config.node_name,
            bytes_max=self._config.body_bytes_max,
            recursive=False,
            cluster=None if file.name in KUSTOMIZATIONS else self._cluster,
            pulls=False,
        )
        applied = self._applied(head)
        is_new = applied is None or applied.hash in ("", UNSURE)
        awaited = () if has_pulled else built.missing
        if not awaited:
            for warning in built.warnings[:ERRORS_SHOWN_MAX]:
                log.warning("filedrop.warning file=%s %s", shown(head), shown(str(warning)))

        def made() -> _Project:
            # A process that was ended has not told its files.
            earlier = {p: stamp(p) for p in before.inputs} if before and not built.inputs else {}
            inputs = {**earlier, **built.inputs, str(file): own}
            text = json.dumps([m.doc for m in built.manifests], default=str).encode()
            keys = tuple(m.key for m in built.manifests)
            seen = ManifestFile(blake2b(text, digest_size=16).hexdigest(), keys)
            if awaited:
                message = shown(f"{head}: waiting for the pull of {', '.join(awaited)}")
                names = frozenset(key.name for key in keys)
                seen = ManifestFile("", error=message, mentions=names, reason=MANIFEST_PENDING)
            if built.errors:
                message = explain(shown(head), Invalid("", built.errors))
                if not message.startswith(shown(head)):
                    message = f"{shown(head)}: {message.removeprefix(f'{file.name}: ')}"
                seen = ManifestFile("", error=message, mentions=None)
                if data_switch.is_in_docker(built.errors):
                    seen = evolve(seen, reason=data_switch.IN_DOCKER)
            elif is_new and upgrade.is_older(self._config, head):
                message = (
                    f"{shown(head)}: not applied, because it is older than the upgrade that lets "
                    f"edgek build it; to apply it, run `sudo touch {shlex.quote(shown(str(file)))}`"
                )
                seen = ManifestFile("", error=message, mentions=None)
            uses = frozenset(map(os.path.realpath, inputs))
            unfollowed = (
                shown(str(w)) for w in built.warnings if w.path.startswith(VARIABLE_PREFIX)
            )
            return _Project(
                seen,
                built.manifests,
                inputs,
                uses,
                "; ".join(unfollowed),
                built.records,
                awaited,
                has_pulled,
                definitions=built.definitions,
            )

        return await trio.to_thread.run_sync(made)


def _locate(file: Path) -> tuple[Stamp, Path, str, str]:
    """A head's stamp, the root of its tree, its path in that, and its name as a Compose project.

    The name is taken from the link, whose target may change with every release."""
    own, real = stamp(str(file)), Path(os.path.realpath(file))
    name = file.parent.name if files_in([file.name]) else file.stem
    if file.name not in KUSTOMIZATIONS:
        return own, real.parent, "." if files_in([real.name]) else real.name, name
    root = next((p for p in real.parents if os.path.lexists(p / ".git")), real.parent)
    return own, root, str(real.parent.relative_to(root)), name
