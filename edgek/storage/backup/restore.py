"""The steps of a restore that change the CA and the objects."""

from __future__ import annotations

import logging
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from os.path import dirname, join

import trio

from edgek.api.answers.backups import Restoration
from edgek.api.codec import structure_lenient
from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.storageclass import StorageClass
from edgek.api.kinds.user import User
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import claims
from edgek.cluster.security.authority import Authority
from edgek.cluster.store.api import Document, Write, key_in
from edgek.controllers.nodes import restored
from edgek.controllers.runtime.writes import delete
from edgek.errors import BadRequest, Conflict, Unavailable
from edgek.storage.backup import admit, folders, histories, images, old_folders, volumes
from edgek.storage.backup import plan as planning
from edgek.storage.backup.context import Context, cluster_of
from edgek.storage.backup.plan import Plan
from edgek.storage.layout import mounts
from edgek.storage.operations.context import admission, node_volumes
from edgek.storage.volumes.volumes import NodeVolumes

log = logging.getLogger(__name__)

NAMED_MAX = 5  # objects in an error message


def restore_authority(context: Context, saved: Authority) -> bool:
    """Install a backup's CA on this empty host. Return whether the agent restarts for it."""
    require_empty(context)
    return cluster_of(context).replace_authority(saved)


@contextmanager
def reading() -> Iterator[None]:
    """Turn the errors of a malformed backup in the block into BadRequest."""
    try:
        yield
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        message = f"restore: these are not the objects of a backup ({error!r:.80})"
        raise BadRequest(message) from None


async def objects(
    context: Context,
    docs: list[Document],
    *,
    namespace: str,
    staged: Mapping[str, str],
    saved_images: Sequence[Document],
    certificate: bytes,
    moves: Mapping[str, str],
    backups: Mapping[str, str] | None = None,
    dry_run: bool = False,
) -> Restoration:
    """Restore a namespace, or with "" everything. `staged` has the names of the unpacked copies of
    the volumes that have data, and `certificate` is that of the backup's CA. With `backups`, which
    names each volume's source, the answer says what an earlier attempt has `begun`."""
    local = await node_volumes(context)
    with reading():
        if not namespace:
            require_empty(context)
        docs, kept = await old_folders.reuse_folders(
            docs,
            context.cache.snapshot,
            partial(_has_files, local),
            namespace=namespace,
            node=context.config.node_name,
            moves=moves,
        )
        selection = histories.select(docs, namespace, context.cache.snapshot)
        plan = _plan(context, selection, namespace, staged, moves, local)
        plan.warnings += kept + selection.warnings
        deletions = list(map(delete, selection.outdated.values()))
        await _check_targets(plan, local, context.config.node_name)
        view = admission(context, context.rights, plan.documents())
        await admit.check(plan, view, context.config)
        edits = () if namespace else _nodes(context, docs, plan)
        wanted, conflicts = await images.wanted(context, saved_images, plan, namespace)
    if not dry_run:
        if not namespace and certificate != cluster_of(context).authority().certificate:
            raise Conflict("restore: this host does not have the backup's CA", hint="try again")
        with trio.CancelScope(shield=True):  # A client that leaves must not make orphans.
            await volumes.activate(local, {staged[name]: doc for name, doc in plan.filled.items()})
            if writes := [*deletions, *edits, *plan.edits, *plan.writes]:
                await context.store.commit(writes)
        log.info("backup.restored namespace=%s objects=%d", namespace, len(plan.writes))
    directories = {n: dirname(doc["spec"]["hostPath"]["path"]) for n, doc in plan.filled.items()}
    users, bindings = _access(context, plan, namespace)
    return {
        "node": context.config.node_name,
        "created": len(plan.writes),
        "kept": [*map(str, plan.kept), *conflicts],
        "warnings": plan.warnings,
        "notes": plan.notes,
        "users": users,
        "bindings": bindings,
        "volumes": directories,
        "begun": await volumes.staged(local, directories, backups or {}),
        "images": wanted,
        "imported": await images.imported(context, saved_images) if dry_run else [],
        "moves": dict(moves),
    }


def _plan(
    context: Context,
    selection: histories.Selection,
    namespace: str,
    staged: Mapping[str, str],
    moves: Mapping[str, str],
    local: NodeVolumes,
) -> Plan:
    """Plan the restore against this node's store and storage classes."""
    docs = selection.docs
    saved = {doc["metadata"]["name"]: doc for doc in docs if doc["kind"] == StorageClass.KIND}

    def directory(name: str, folder: str) -> str:
        """Return the directory on the folder's own disk, or else that of the named class."""
        if folder and local.beside(folder):
            return local.beside(folder)
        doc = context.store.get(ObjectKey(StorageClass.KIND, "", name)) or saved.get(name)
        storage_class = structure_lenient(doc) if doc else StorageClass(provisioner="")
        assert isinstance(storage_class, StorageClass)
        return local.class_directory(storage_class)

    return planning.make(
        docs,
        node=context.config.node_name,
        namespace=namespace,
        with_data=staged,
        existing=lambda key: None if key in selection.outdated else context.store.get(key),
        directory=directory,
        token=str(uuid.uuid4()),
        moves=moves,
        default_class=claims.default_class(context.cache.snapshot),
        now=context.now(),
    )


async def _has_files(local: NodeVolumes, path: str) -> bool:
    """Return whether the path has files. A path that this node may not read counts as empty."""
    with suppress(Unavailable):
        reached = local.reach(path)
        exists = (await local.disks.inspect(reached)).mode is not None
        return exists and bool(await local.disks.change("has_files", reached))
    return False


async def _check_targets(plan: Plan, local: NodeVolumes, node: str) -> None:
    """Check the folders that the plan fills, and note the grants or files that hold them up. Raises
    Conflict for a missing disk."""
    if not plan.targets:
        return
    mounted = (await local.disks.inspect("/")).tables.host
    denied = {t.path for t in plan.targets}
    folders.check_disks(plan.targets, partial(mounts.is_mounted, mounted))
    for target in (target for target in plan.targets if target.had is None):
        with suppress(Unavailable):
            if (await local.disks.inspect(str(target.path))).writable:
                denied.discard(target.path)
    for marks in (doc["metadata"]["annotations"] for doc in plan.filled.values()):
        path = join(marks.get(pv.INTO_FOLDER, ""), marks.get(pv.ONLY, "")).rstrip("/")
        if pv.INTO_FOLDER in marks and await _has_files(local, path):
            plan.warnings.append(
                f"{path} is not empty, and a restore replaces no file; if it differs from the "
                "backup, its pods wait until you move it away (see `edgek status`)"
            )
    if needed := folders.grant_commands(plan.targets, local.folders(), denied):
        plan.notes.append(f"The folders and their pods wait until you run this on node {node}:")
        plan.notes += (f"  {line}" for line in needed)


def _nodes(context: Context, docs: list[Document], plan: Plan) -> tuple[Write, ...]:
    """Return the writes that bring back the saved nodes' labels and taints, and add notes on them
    to the plan. The Nodes themselves are not restored."""
    nodes = (structure_lenient(doc) for doc in docs if doc["kind"] == Node.KIND)
    settings = restored.settings_of(node for node in nodes if isinstance(node, Node))
    own = context.cache.snapshot.get(Node, "", context.config.node_name)
    if own is None:
        raise Unavailable("restore: this host has not registered yet", hint="try again")
    for node in settings:
        had = [f"{key}={value}" for key, value in node.metadata.labels.items()]
        had += [f"the taint {taint.key}:{taint.effect}" for taint in node.spec.taints]
        when = "" if node.key == own.key else " when a host joins under that name"
        plan.notes.append(f"node {node.key.name} gets {', '.join(had)} back{when}")
    return restored.keep(own, settings)


def _access(context: Context, plan: Plan, namespace: str) -> tuple[list[str], dict[str, list[str]]]:
    """List who gets access again: the users, and in a running cluster the subjects of bindings."""
    saved_users = (
        structure_lenient(write.doc) for write in plan.writes if write.key.kind == User.KIND
    )
    users = [
        user.key.name
        for user in saved_users
        if isinstance(user, User)
        and (user.spec.expires is None or times.to_epoch(user.spec.expires) > context.now())
    ]
    bindings = {}
    for write in plan.writes:
        if namespace and write.key.kind == "RoleBinding":
            subjects = [
                f"{subject['kind'].lower()} {subject['name']}"
                for subject in write.doc.get("subjects", ())
                if subject["kind"] != "ServiceAccount"
            ]
            if subjects:
                bindings[write.key.name] = subjects
    return users, bindings


def require_empty(context: Context) -> None:
    """Raise Conflict if this host is in a cluster, or has users' objects other than Images."""
    hint = "restore on a freshly installed host, or add --namespace to restore into this cluster"
    if context.config.joined or len(context.store.list("Member").docs) > 1:
        raise Conflict("restore: this host is a member of a cluster", hint=hint)
    # An interrupted restore may have imported images.
    held = [str(key_in(d)) for d in cluster_of(context).user_objects() if d["kind"] != "Image"]
    if held:
        more = f" and {len(held) - NAMED_MAX} more" if len(held) > NAMED_MAX else ""
        raise Conflict(
            f"restore: this host already has objects: {', '.join(held[:NAMED_MAX])}{more}",
            hint=f"if you do not need them, remove them with `edgek delete`; or {hint}",
        )
