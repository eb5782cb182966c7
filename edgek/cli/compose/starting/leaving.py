"""Asks before a service goes on without its data, because a folder is gone or a mount has changed.

A person's yes is final. Without a terminal, or with --yes, the command goes on and `status` warns.
"""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from edgek.cli.console import Terminal
from edgek.cli.output.formats import warn
from edgek.client import kinds, projects
from edgek.client.failure import Failure, printable, tolerating
from edgek.util.classes import evolve

if TYPE_CHECKING:
    from edgek.api.document import Doc
    from edgek.cli.compose.context import Context
    from edgek.projects.compose.host import Held, Host, Mounted


def make_removed_folders(
    context: Context, docs: Sequence[Doc], held: Iterable[Held], node: str, *, agreed: bool
) -> None:
    """Create the data folders of these objects that a person has removed. Raises Failure."""
    names = {doc["metadata"]["name"] for doc in docs if doc["kind"] == "PersistentVolumeClaim"}
    removed = _removed_folders(context, [claim for claim in held if claim.name in names], node)
    facts = [f"The data folder {claim.path} is missing." for claim in removed]
    said_yes = _ask(facts, "Start empty?", "put the folder back, and try again", agreed=agreed)
    for claim in removed:
        _make_folder(Path(claim.path), agreed=agreed or said_yes)
        note(context, claim.name, is_final=said_yes)


def confirm_mounts(context: Context, docs: Sequence[Doc], *, agreed: bool) -> set[str]:
    """Tell of the mounts that leave a claim, and return the claims that a person has agreed to
    leave. Raises Failure if the answer is no."""
    from edgek.api.kinds.persistentvolumeclaim import LEFT_MOUNT

    host = context.reader.hosts[context.namespace]
    left = dict(left_claims(host, docs, [*_removed_mounts(context, host)]))
    hint = "put the mount back as it was"
    if _ask([*left], "Go on without that data?", hint, agreed=agreed or context.dry_run):
        return {old.claim for old in left.values()}
    for fact, old in left.items():
        warn(one_line(fact))
        if not context.dry_run:  # The mark counts only while the service has the other mount.
            _mark(context, old.claim, LEFT_MOUNT, f"{int(time.time())} {old.service}:{old.target}")
    return set()


def _removed_mounts(context: Context, host: Host) -> Iterator[Mounted]:
    """Yield the claims that the last apply's files mount in services that `down` has removed."""
    from edgek.errors import Invalid
    from edgek.projects.compose import home_files

    with tolerating("Forbidden"), suppress(Invalid):
        if host.claims and (it := projects.recorded_files(context.client, context.namespace)).files:
            mounts = home_files.claimed_mounts(it, host)
            yield from (mount for mount in mounts if mount.service not in (host.services or ()))


def left_claims(
    host: Host, docs: Sequence[Doc], removed: Sequence[Mounted]
) -> Iterator[tuple[str, Mounted]]:
    """Yield a sentence and the former mount for each writable one that would get other data."""
    from edgek.api.kinds.persistentvolumeclaim import FOLDER
    from edgek.projects.compose import needs

    host = evolve(host, mounted=[*host.mounted, *removed])
    paths = {key.partition("/")[2]: path for key, path in needs.claim_paths(docs).items()}
    paths |= {held.name: held.marks[FOLDER] for held in host.folders.values()}

    def place(claim: str, host_path: str, sub_path: str) -> str:
        top = host_path or paths.get(claim)
        return os.path.normpath(os.path.join(top, sub_path)) if top else f"the volume {claim}"

    for pod in map(needs.pod_of, docs):
        volumes = {volume["name"]: volume for volume in pod.get("volumes", ())}
        mounts = (
            (c["name"], m) for c in pod.get("containers", ()) for m in c.get("volumeMounts", ())
        )
        for service, mount in mounts:
            old = host.mount_at(service, mount["mountPath"])
            claim = volumes[mount["name"]].get("persistentVolumeClaim", {}).get("claimName", "")
            path = volumes[mount["name"]].get("hostPath", {}).get("path", "")
            if not old or old.claim in ("", claim) or mount.get("readOnly") or not (claim or path):
                continue
            before = place(old.claim, "", old.sub_path)
            after = place(claim, path, mount.get("subPath", ""))
            if os.path.realpath(before) != os.path.realpath(after):
                yield f"{service} leaves its data in {before}: {old.target} becomes {after}", old


def note(context: Context, claim: str, *, is_final: bool) -> None:
    """Record on a claim that the command has gone on without its files."""
    from edgek.api.kinds.persistentvolumeclaim import LEFT_AT, STARTED_EMPTY_AT
    from edgek.api.machinery import times

    now = times.epoch_to_wire(time.time())
    _mark(context, claim, LEFT_AT if is_final else STARTED_EMPTY_AT, now)


def _mark(context: Context, claim: str, key: str, text: str) -> None:
    path = kinds.find("pvc").path(context.namespace, claim)
    with tolerating("NotFound", "Forbidden"):
        context.client.patch(path, {"metadata": {"annotations": {key: text}}})


def _ask(facts: Sequence[str], question: str, hint: str, *, agreed: bool) -> bool:
    """Return whether a person was asked and has said yes. Raises Failure if the answer is no."""
    terminal = Terminal()
    if not facts or agreed or not (terminal.can_ask and terminal.is_live):
        return False
    for fact in facts:
        terminal.note(one_line(fact))
    if not terminal.confirm(question):
        raise Failure("nothing was started", hint)
    return True


def one_line(text: str) -> str:
    """Return a text with paths in it as one harmless line."""
    return printable(text).replace("\n", r"\n")


def _removed_folders(context: Context, claims: Iterable[Held], node: str) -> list[Held]:
    """Return the project's data folders that a person has removed, and that nothing runs on."""
    from edgek.api.kinds.persistentvolume import ONLY

    removed = []
    for claim in claims:
        path = Path(claim.path)
        is_here = claim.node == node and path.is_relative_to(os.path.realpath(context.directory))
        is_removed = is_here and ONLY not in claim.marks and _is_missing(path)
        if is_removed and not is_in_use(context, claim.name):
            removed.append(claim)
    return removed


def _is_missing(path: Path) -> bool:
    """Return whether a path is known not to exist, and leads through no symbolic link."""
    try:
        path.lstat()
    except OSError as error:
        return isinstance(error, FileNotFoundError) and os.path.realpath(path) == str(path)
    return False


def _make_folder(path: Path, *, agreed: bool) -> None:
    """Create a removed folder as Docker does, which the agent never would. Raises Failure."""
    from edgek.procedures.hosts import local_files

    try:
        local_files.make_folders(path)
    except OSError as error:
        words = ["sudo", "mkdir", "-p", str(path)]
        sudo_helps = isinstance(error, PermissionError) and shutil.which("sudo")
        if not (sudo_helps and agreed) or subprocess.run(words).returncode:
            hint = f"put it back, or to start empty, run `{shlex.join(words)}` or add --yes"
            raise Failure(f"create the missing folder {path}: {error.strerror}", hint) from None
    warn(one_line(f"{path} was missing, so it starts empty"))


def is_in_use(context: Context, claim: str) -> bool:
    """Return whether a running container may still have a claim's folder open."""
    for pod in context.client.get(kinds.find("Pod").path(context.namespace))["items"]:
        sources = (v.get("persistentVolumeClaim", {}) for v in pod["spec"].get("volumes", ()))
        statuses = pod.get("status", {}).get("containerStatuses", ())
        is_running = any("running" in status.get("state", ()) for status in statuses)
        if is_running and any(source.get("claimName") == claim for source in sources):
            return True
    return False
