"""Chooses the bind mounts that become claims on their folders, so that edgek can protect them.

A claim that the project already has is always used again, wherever the project is applied from,
because its data may have moved since. New ones are made only on the host that has the files.

A new mount is a claim even before its grant. Otherwise the apply after the grant would restart its
service, and a database that is interrupted while it sets itself up never recovers.
"""

from __future__ import annotations

import hashlib
import posixpath
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from edgek.api.kinds.persistentvolume import ONLY
from edgek.api.kinds.persistentvolumeclaim import ANY_SIZE, FOLDER, FOLDER_CLASS, FOLDER_NODE
from edgek.api.podspec.options import COMPOSE_UNGRANTED, ON_EVERY_HOST
from edgek.host.mounts.folders import is_personal
from edgek.projects.compose.data import storage
from edgek.projects.compose.draft import PROJECT, Draft, Node, Unit, dns_name
from edgek.projects.compose.host import DIRECTORY, FILE, SOURCE, SPECIAL, UNSEEN, Held
from edgek.projects.compose.services import extension


class _Bind(NamedTuple):
    unit: Unit
    at: Node
    source: str  # relative to the project's folder, unless it is written as an absolute one outside
    path: str  # on the host, without symbolic links
    is_linked: bool
    is_data: bool | None  # as `x-edgek` says


def choose(draft: Draft) -> None:
    """Add the claims, and record in `draft.folders` which mounts use them."""
    binds = [bind for unit in draft.units.values() for bind in _binds(draft, unit)]
    held = draft.site.host.folders
    left = {b.source for b in binds if b.is_data is False}
    wanted = {b.source: b for b in binds if b.source not in left and _may_be_claim(draft, b)}
    is_fresh = not any(_runs_on_host_path(draft, b) for b in binds if b.source in wanted)
    new = {source: b for source, b in wanted.items() if _is_ready(draft, b, is_fresh=is_fresh)}
    tops = sorted((held.keys() | new.keys()) - left, key=lambda top: (top != ".", len(top), top))
    made: dict[str, Held] = {}
    for bind in binds:
        top = next((t for t in tops if _is_below(bind, t)), None)
        if top is None:
            continue
        if top not in made:
            made[top] = held.get(top) or _new(draft, new[top], made)
            _add(draft, bind, made[top], is_top=top == bind.source)
        if bind.is_data is False:
            message = f"it is inside {made[top].folder}, so it is copied and restored with that"
            draft.warn(bind.at, message, "to leave it alone, move it out of that folder")
        part = made[top].marks.get(ONLY) or bind.source.removeprefix(top).lstrip("/")
        if top == "." and bind.source != ".":
            part = bind.source
        draft.folders[bind.unit.key, bind.at["target"].value] = made[top].name, part
    for bind in binds:
        _refuse_stale(draft, bind, binds, made)
    files = [b for b in binds if _is_closed_file(draft, b)]
    _note_grants(draft, [b for b in (*wanted.values(), *files) if not _is_elsewhere(draft, b)])
    draft.ungranted.has_host_paths = any(
        not any(_is_below(bind, top) for top in made) for bind in wanted.values()
    )
    if draft.site.node:
        _annotate_lacking_grants(draft, binds)


def _annotate_lacking_grants(draft: Draft, binds: list[_Bind]) -> None:
    """Annotate each workload with the folders that it mounts and that still lack a grant."""
    for bind in binds:
        lacked = [top for top in draft.ungranted.lacking if storage.holds(top, bind.path)]
        if lacked:
            marks = bind.unit.workload["metadata"].setdefault("annotations", {})
            lacked += marks.get(COMPOSE_UNGRANTED, "").splitlines()
            marks[COMPOSE_UNGRANTED] = "\n".join(sorted({*lacked}))


def _binds(draft: Draft, unit: Unit) -> Iterator[_Bind]:
    """Yield a service's mounts of host paths, with their sources normalised."""
    site = draft.site
    answers = extension.answers(unit)
    for at in unit.node["volumes"].each():
        target = at["target"].value
        written = storage.host_source(draft, at)
        if not written or (unit.key, target) in draft.claimed | draft.copied:
            continue
        source = posixpath.normpath(written)
        if ON_EVERY_HOST.match(source):
            continue
        root = site.host.resolve(site.host_dir) if site.host_dir else ""
        tops = [(top, ".") for top in (site.host_dir, root) if top]
        if root and source.startswith("/") and source not in site.host.folders:
            above = map(str, (source, *Path(source).parents))  # $PWD may have a link in it.
            tops += [(top, ".") for top in above if site.host.resolve(top) == root]
        for top, name in (*((h.folder, s) for s, h in site.host.folders.items()), *tops):
            if Path(source).is_relative_to(top):
                source = posixpath.normpath(f"{name}/{posixpath.relpath(source, top)}")
        named = posixpath.normpath(posixpath.join(root, source))
        path = site.host.resolve(named) if root and _node(draft, unit) == site.node else named
        is_linked = path != named and not source.startswith("/")
        if root and _node(draft, unit) == site.node:
            _follow(draft, (unit.key, target), written, is_linked=is_linked)
        yield _Bind(unit, at, source, path, is_linked, answers.get(posixpath.normpath(target)))


def _follow(draft: Draft, mount: tuple[str, str], written: str, *, is_linked: bool) -> None:
    """Record the target of a symbolic link, if that must be mounted in place of the link.

    The agent cannot read a link in a private home, and a backup of `paths` follows none. It
    follows other links at each start, which matters for one that changes, as to a certificate."""
    host = draft.site.host
    named = posixpath.normpath(posixpath.join(draft.site.host_dir or "/", written))
    path = host.resolve(named)
    if path != named and (host.is_private(named) or (is_linked and host.kind(path) == DIRECTORY)):
        draft.links[mount] = path


def _node(draft: Draft, unit: Unit) -> str:
    """Return the node that a service's host paths refer to, or ""."""
    return str(extension.setting(draft, unit, "nodeName").value or draft.site.node)


def _is_below(bind: _Bind, top: str) -> bool:
    """Return whether a mount can be served by a claim on `top`.

    A sub-path cannot follow a symbolic link out of its volume."""
    return bind.source == top or (not bind.is_linked and storage.holds(top, bind.source))


def _is_held(draft: Draft, bind: _Bind) -> bool:
    """Return whether an existing claim on a folder covers a mount."""
    return any(_is_below(bind, top) for top in draft.site.host.folders)


def _is_elsewhere(draft: Draft, bind: _Bind) -> bool:
    """Return whether an existing claim covers a mount, with other files than those at hand."""
    return any(
        claim.node != draft.site.node or not storage.holds(claim.path, bind.path)
        for top, claim in draft.site.host.folders.items()
        if _is_below(bind, top)
    )


def _runs_on_host_path(draft: Draft, bind: _Bind) -> bool:
    """Return whether the service has a mount as a host path now, although it could be granted."""
    mounted = draft.site.host.mount_at(bind.unit.name, bind.at["target"].value)
    return bool(mounted and mounted.host_path) and _can_be_granted(draft, bind)


def _can_be_granted(draft: Draft, bind: _Bind) -> bool:
    """Return whether the host can grant a mount's folder, or the one that holds its file."""
    host = draft.site.host
    path = Path(bind.path)
    return host.gives_grants and is_personal(path.parent if host.kind(bind.path) == FILE else path)


def _may_be_claim(draft: Draft, bind: _Bind) -> bool:
    """Return whether a mount is data on a known node. Warn of data whose node is unknown."""
    site = draft.site
    node = _node(draft, bind.unit)
    if bind.is_data and bind.path.startswith("/") and not node and not _is_held(draft, bind):
        draft.warn(bind.at, "it is not protected, as its host is not known", "add `nodeName`")
    if not node or not bind.path.startswith("/") or bind.path == "/":
        return False
    kind = site.host.kind(bind.path) if node == site.node else UNSEEN
    is_own = kind != UNSEEN and storage.holds(".", bind.source) and not bind.is_linked
    return kind != SPECIAL and (bind.is_data or is_own)


def _is_closed_file(draft: Draft, bind: _Bind) -> bool:
    """Return whether a mount is a file below a directory that is closed to other users.

    Only the translation knows that such a path is a file, whose grant names its directory."""
    host = draft.site.host
    return bool(draft.site.host_dir) and host.kind(bind.path) == FILE and host.is_private(bind.path)


def _is_ready(draft: Draft, bind: _Bind, *, is_fresh: bool) -> bool:
    """Return whether a claim can be made now: the folder is granted, or declared as data.

    If the project `is_fresh`, which means that it runs on no host path, the grant may follow."""
    host = draft.site.host
    may_follow = is_fresh and _can_be_granted(draft, bind)
    return bind.is_data or (host.has_folder_claims and (may_follow or host.keeps_owners(bind.path)))


def _new(draft: Draft, bind: _Bind, made: dict[str, Held]) -> Held:
    """Describe a new claim on a mount's folder, with a name that is not taken."""
    site = draft.site
    node = _node(draft, bind.unit)
    marks = {FOLDER: bind.path, FOLDER_NODE: node, SOURCE: bind.source}
    if node == site.node and site.host.kind(bind.path) == FILE:
        marks[FOLDER], marks[ONLY] = posixpath.split(bind.path)
    taken = {each.name for each in (*made.values(), *site.host.folders.values())}
    taken |= {dns_name(at["name"].value or key) for key, at in draft.root["volumes"].items()}
    name = dns_name(f"folder/{bind.source}")
    if name in taken:
        digest = hashlib.sha256(bind.source.encode(errors="replace")).hexdigest()[:6]
        name = dns_name(f"{name}/{digest}")
    return Held(name, marks, bind.path, node, bind.path)


def _add(draft: Draft, bind: _Bind, claim: Held, *, is_top: bool) -> None:
    """Add a folder's claim to the draft, and warn if its data is not the files at hand."""
    storage.claim(draft, claim.name, bind.at)
    doc = draft.claims[claim.name]
    doc["metadata"]["annotations"] = {ANY_SIZE: "true", **claim.marks}
    doc["spec"]["storageClassName"] = FOLDER_CLASS
    to_here = shlex.join([draft.namespace, f"{draft.site.node}:{draft.site.host_dir}"])
    if draft.site.host_dir and (draft.site.node, bind.path) in claim.left:
        home = claim.marks[FOLDER_NODE]
        message = f"the project has moved, and this folder is now {claim.folder} on node {home}"
        draft.refuse(bind.at, message, f"run the command there, or `edgek project move {to_here}`")
    elif claim.node != _node(draft, bind.unit) or (is_top and claim.path != bind.path):
        message = f"the files here are not used: the data is {claim.where()}"
        hint = "see Data in `edgek help compose`"
        if not draft.site.host_dir and claim.path == claim.folder:  # It may be that very folder.
            message = f"the data is {claim.where()}, and files anywhere else are not used"
        elif claim.volume and claim.path == claim.folder and claim.is_linked:
            hint = "put the link back, or to use these, run `edgek compose up -d`"
        elif claim.volume and claim.path == claim.folder and bind.is_linked:  # No move follows it.
            delete = f"edgek delete -n {draft.namespace}"
            stop = f"{delete} deploy,job -l {PROJECT}={draft.namespace}"
            drop = f"{delete} pvc/{claim.name} pv/{claim.volume}"
            hint = f"to use these instead, run `{stop} && {drop}`, and apply again"
            if draft.site.host.resolve(claim.path) == bind.path:
                return  # The folder has become a link to its data, which `up` asks about.
        elif claim.volume and claim.path == claim.folder:
            hint = f"to make this the project's folder, run `edgek project move {to_here}`"
        draft.warn(bind.at, message, hint)


def _refuse_stale(draft: Draft, bind: _Bind, binds: list[_Bind], made: dict[str, Held]) -> None:
    """Refuse a mount of this host's files where the project's data is somewhere else."""
    held = draft.site.host.folders
    node = _node(draft, bind.unit)
    if any(_is_below(bind, top) for top in made.keys() & held.keys()):
        return
    beside = [b for b in binds if b.unit.owner == bind.unit.owner]
    for top, claim in held.items():
        is_away = (claim.node, claim.path) != (node, claim.folder)
        if any(at == node and storage.holds(path, bind.path) for at, path in claim.left):
            message = f"the data has been moved away from {bind.path}, and is {claim.where()}"
            name = top if top.startswith(("/", ".")) else f"./{top}"
            draft.refuse(
                bind.at, message, f"write that folder as {name}, in the project's new home"
            )
        elif is_away and (_is_below(bind, top) or storage.holds(bind.source, top)):
            hint = "keep the mount as it was, or see Data in `edgek help compose`"
            draft.refuse(bind.at, f"it would get stale files: {top} is {claim.where()}", hint)
        elif (
            node not in ("", claim.node) and top in made and any(_is_below(b, top) for b in beside)
        ):
            message = f"this path is on node {node}, but {top} is {claim.where()}"
            draft.refuse(bind.at, message, f"run the command on {claim.node}")


def _note_grants(draft: Draft, binds: list[_Bind]) -> None:
    """Record the folders that need a grant, and warn of files that no grant would open.

    One grant serves the whole project, unless that is a home or spans disks."""
    site = draft.site
    host = draft.site.host
    binds = [b for b in binds if _node(draft, b.unit) == site.node]
    root = host.resolve(site.host_dir or "/")
    inside = [b.path for b in binds if Path(b.path).is_relative_to(root)]
    is_one = is_personal(Path(root)) and all(host.is_on_disk_of(root, path) for path in inside)
    for bind in sorted(binds, key=lambda bind: bind.path):
        path = posixpath.dirname(bind.path) if host.kind(bind.path) == FILE else bind.path
        if not host.keeps_owners(bind.path) and (is_one or path != root):
            draft.ungranted.add_folder(root if is_one and bind.path in inside else path)
    for bind in (b for b in binds if _is_closed_file(draft, b) and not host.keeps_owners(b.path)):
        if not any(storage.holds(top, bind.path) for top in draft.ungranted.lacking):
            draft.ungranted.closed.append(bind.path)
            message = f"edgek may be unable to read {bind.path}, and its folder cannot be granted"
            draft.warn(bind.at, message, "move the file into a folder of its own")
