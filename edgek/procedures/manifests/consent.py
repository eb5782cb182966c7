"""Applies the rule of `compose/trust.py` to one folder of a command: asks, and records answers.

An apply records the answers in a Secret `folder-trust-*` in kube-system. A project without one
keeps the access that its workloads have, and is asked about its outside files only if they or its
services have changed. `plan` and `diff` only warn of new manifests and new access to the host.
Only `apply`, `create`, `replace`, `render` and `convert` ask about such access.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable, Iterable, Sequence

from edgek.api.document import Doc
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.procedures.manifests import exposure
from edgek.procedures.manifests.exposure import ExposureRecord, FolderUsers
from edgek.procedures.manifests.read_options import ReadOptions
from edgek.projects.compose import needs
from edgek.projects.compose.draft import dns_name
from edgek.projects.compose.needs import HostNeed
from edgek.projects.compose.project import Project
from edgek.projects.compose.reading.variables import SECRET_NAME
from edgek.projects.compose.trust import FolderGuard, is_within, resolve_trusted
from edgek.projects.membership import compose_project

_READS = (needs.READ, needs.VARIABLE)
_APPLYING = ("apply", "create", "replace", "render", "convert")  # Output may be applied later.
_PREVIEWING = ("plan", "diff")
_LOOKING = (*_PREVIEWING, "validate", "get", "describe", "wait")
_CONTENT = ("Secret", "ConfigMap")


class Consent:
    """Without a `cluster`, every granted folder counts as writable, and only reads are checked."""

    def __init__(
        self,
        folder: str,
        cluster: FolderUsers | None,
        granted: Sequence[str],
        options: ReadOptions,
        console: Console,
        *,
        is_open: bool,
    ) -> None:
        """`is_open` says that the folder's mode may let pods write without a grant."""
        self._options = options
        self._console = console
        self._verb = options.verb
        self._cluster = cluster
        self.granted = granted
        self._is_open = is_open
        self._real = os.path.realpath(folder)
        self._mounted = self._writable(cluster.users, cluster.claims) if cluster else {*granted}
        folder = resolve_trusted(folder, self._mounted)
        self._record = exposure.read_record(cluster.node, folder) if cluster else None
        self.guard = FolderGuard(folder, self._mounted | self._once_writable(folder), self._ask)
        self._unproven: set[HostNeed] = set()  # what a project without a record may always have had
        self._has_project = False
        if self._record:
            self.guard.agreed.update(self._record.agreed)
        if not any(need.kind == needs.NAME for need in self.guard.agreed):
            self.guard.agreed.add(HostNeed(needs.NAME, self._usual_name()))

    def _writable(self, docs: Iterable[Doc], claims: dict[str, str]) -> set[str]:
        """A mount of a directory above a grant, such as `/`, does not get that grant."""
        named = {mount.path for mount in needs.mounts(docs, claims) if mount.is_writable}
        paths = {os.path.realpath(path) for path in named if "\0" not in path}
        above = {path for path in paths if path != self._real and is_within(self._real, [path])}
        return paths - {p for p in above if not (self._is_open or is_within(p, self.granted))}

    def _once_writable(self, folder: str) -> set[str]:
        """Files stay when their pods are deleted. Without a record, an unused claim tells."""
        if self._record or not self._cluster:
            return set(self._record.writable if self._record else ())
        return {folder} if self._cluster.has_unused_claim(folder) else set()

    def _usual_name(self) -> str:
        """Return the one project that mounts the folder or a part of it, or the folder's name."""
        folder, names = self.guard.folder, set()
        if self._cluster:
            for doc in filter(compose_project, self._cluster.users):
                mounts = needs.mounts([doc], self._cluster.claims)
                if any(
                    m.is_writable and is_within(self.guard.resolve(m.path), [folder])
                    for m in mounts
                ):
                    names.add(compose_project(doc))
        return names.pop() if len(names) == 1 else dns_name(os.path.basename(folder))

    def is_written_by_pod(self) -> bool:
        """Return whether any pod is known to write here, whether of a Compose project or not."""
        return self._cluster is not None and self.guard.is_exposed()

    def _lacks_reads(self) -> bool:
        return self._cluster is not None and not (self._record and self._record.has_reads)

    def _ask(self, new: list[HostNeed]) -> None:
        """Every command asks before it reads an outside file or a password from the shell. Only
        `render`, `convert` and those that change objects ask about a new name or manifest."""
        if all(need.kind in _READS for need in new):
            if self._lacks_reads():
                self._unproven.update(new)  # `settle` follows before anything is shown or sent.
            elif self._cluster or self._verb != "validate":  # That verb hands nothing to a pod.
                self._confirm(new)
        elif self._verb in _PREVIEWING:
            self._console.note(f"Warning: {self._described(new)}")
        elif self._verb not in _LOOKING and self._cluster:
            self._confirm(new)

    def _described(self, new: Iterable[HostNeed]) -> str:
        lines = "".join(f"\n  {repr(str(need))[1:-1]}" for need in sorted(new))
        if self._cluster is None:
            return (
                f"{self.guard.folder} is granted, and this command cannot list the pods that may "
                f"write there. Its files ask to:{lines}"
            )
        return f"pods can write files of {self.guard.folder}, which now ask to:{lines}"

    def _confirm(self, new: Iterable[HostNeed]) -> None:
        if self._options.trust_files:
            return
        if not self._console.can_ask:
            hint = (
                "If you wrote that yourself, add --trust-files. If not, remove it from the files."
            )
            raise Failure(self._described(new), hint)
        question = f"Warning: {self._described(new)}\nDid you write that, and agree?"
        if not self._console.confirm(question):
            raise Failure("Nothing was changed.")

    def settle(self, docs: Sequence[Doc] | None = None) -> None:
        """Ask for the unproven reads, unless the cluster already has the `docs` that they give."""
        reads = {need for need in self._unproven if need.kind in _READS}
        is_trusted = self._options.trust_files
        if reads and (is_trusted or docs is None or not exposure.is_applied(docs)):
            self._confirm(reads)
            self._unproven -= reads

    def allow_named(self, files: Iterable[str]) -> None:
        self.guard.agreed.update(HostNeed(needs.READ, self.guard.resolve(file)) for file in files)

    def check_variables(self, names: frozenset[str]) -> None:
        """Ask for those of the command's variables in use whose names suggest a password."""
        secrets = filter(SECRET_NAME.search, names - {"PWD"})
        self.guard.require([HostNeed(needs.VARIABLE, name) for name in secrets])

    def has_open_questions(self) -> bool:
        """Return whether something was read that `settle` may have to ask about."""
        return bool(self._unproven)

    def check_project(self, project: Project, docs: Sequence[Doc], *, is_named: bool) -> None:
        """`is_named` says that the command gives the project's name. Raises Failure."""
        guard, name = self.guard, dns_name(project.name)
        self._has_project = True
        self.check_variables(project.variables)
        # These verbs translate without the cluster's state, so their workloads differ.
        is_rough = self._verb in ("delete", "validate", "render")
        compared = _CONTENT if is_rough else (*_CONTENT, "Deployment", "Job")
        self.settle([doc for doc in docs if doc["kind"] in compared])
        if is_named:
            guard.agreed.add(HostNeed(needs.NAME, name))
        guard.require([HostNeed(needs.NAME, name)])
        if self._cluster:
            running, claims = self._cluster.of_project(name), self._cluster.claims
            guard.agreed |= needs.settings(map(needs.pod_of, running))
            guard.allow_mounts(needs.mounts(running, claims))
            if self._verb in (*_APPLYING, *_PREVIEWING):
                guard.check_access(project, docs, claims)
                self._mounted |= self._writable(docs, needs.claim_paths(docs) | claims)

    def _need(self, kind: str, file: str, data: bytes) -> HostNeed:
        self.guard.note_definition(file)
        return HostNeed(kind, self.guard.resolve(file), hashlib.sha256(data).hexdigest())

    def check_recipe(self, file: str, data: bytes) -> None:
        """Ask before any verb follows an overlay or a kustomization, which can name any file."""
        need = self._need(needs.FILE, file, data)
        self.guard.needed.add(need)
        if self.guard.is_exposed() and need not in self.guard.agreed:
            self._confirm([need])
            self.guard.agreed.add(need)

    def check_output(self, file: str, data: bytes) -> None:
        self.settle()
        self.guard.require([self._need(needs.OUTPUT, file, data)])

    def check_manifest(self, file: str, data: bytes, docs: Callable[[], list[Doc]] | None) -> None:
        """Ask before a manifest is used, which can hold any object. Raises Failure or Invalid."""
        need = self._need(needs.FILE, file, data)
        if HostNeed(needs.READ, os.path.realpath(file)) in self._unproven:
            self.settle()
        is_new = self.guard.is_exposed() and need not in self.guard.agreed
        only_adds = self._verb == "apply" and not self._options.prune
        may_be_old = only_adds and self._lacks_reads() and not self._options.trust_files
        if is_new and may_be_old and docs and exposure.is_applied(docs()):
            self._unproven.add(need)
        else:
            self.guard.require([need])

    def remember(self) -> None:
        """Record what the command agreed to, if pods can write the folder. Raises Failure."""
        guard, old = self.guard, self._record or ExposureRecord([], [], has_reads=False)
        if self._has_project and self._verb == "apply":
            used = {need.subject for need in guard.needed}
            others = {need for need in old.agreed if need.digest and need.subject not in used}
            agreed = (guard.needed | others) - self._unproven
            record = ExposureRecord(
                guard.exposed_by(self._mounted), sorted(agreed), not self._unproven
            )
        else:
            used = {need.subject for need in guard.needed if need.digest}
            kept = {need for need in guard.agreed if not (need.digest and need.subject in used)}
            agreed = (kept | guard.needed) - self._unproven
            writable = {*old.writable, *guard.exposed_by(guard.writable)}
            record = ExposureRecord(sorted(writable), sorted(agreed), old.has_reads)
        is_needed = record.writable or self._record or guard.was_asked
        if self._cluster and is_needed and record != self._record:
            exposure.write_record(self._cluster.node, guard.folder, record)
