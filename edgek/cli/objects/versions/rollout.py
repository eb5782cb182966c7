"""`edgek rollout`: follows, undoes and repeats the rollouts of workloads.

Only Deployments and autoscalers can be paused. `status` and `restart` also work for any other kind
that has `spec.updateStrategy`.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from typing import Any

import click

from edgek.api.document import Doc
from edgek.api.relations import revisions
from edgek.api.stored.decisions import ACCEPT
from edgek.cli import options, reading
from edgek.cli.console import Terminal
from edgek.cli.objects.versions.rollout_progress import (
    READERS,
    ROLLED_BACK,
    is_on_probation,
    progress,
    update_of,
)
from edgek.cli.output import formats as output
from edgek.client import kinds, targets
from edgek.client.console import require_consent
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.targets import Target
from edgek.client.watching import Deadline, timed_out, until
from edgek.procedures.manifests.reader import Reader
from edgek.procedures.manifests.selection import chosen

RESTARTED = "kubectl.kubernetes.io/restartedAt"  # the same key, so that either tool's restart shows
# As in `api/kinds/autoscaler.py`, whose import would slow the command down.
PAUSED, NOT_PAUSED = "autoscaling.keda.sh/paused", ("false", "f", "0")
AUTOSCALERS = ("Autoscaler", "HorizontalPodAutoscaler")


_object_argument = options.objects_argument("KIND NAME | KIND/NAME", required=True)


# The options that select several objects.
_choice = options.stacked(
    options.objects_argument("KIND [NAME...] | KIND/NAME..."),
    reading.files_option,
    options.namespace_option,
    options.selector_option,
)


@click.group(
    epilog=options.examples("""
edgek rollout status deploy/web
edgek rollout history deploy/web --revision 2
edgek rollout undo deploy/web
edgek rollout restart ds/node-agent
""")
)
def rollout() -> None:
    """Follow, undo, restart or pause the rollout of a Deployment, DaemonSet or StatefulSet."""


@rollout.command(
    short_help="Follow a rollout to its end.",
    epilog=options.examples("edgek rollout status deploy/web --timeout 2m"),
)
@_object_argument
@click.option("--watch/--no-watch", default=True, help="Wait for the end, or print the state once.")
@options.namespace_option
@options.timeout_option("10m")
def status(args: tuple[str, ...], watch: bool, namespace: str, timeout_s: float) -> None:
    """Wait for a rollout and its probation. The exit code is 1 if it fails or times out.

    During a probation it shows the new version's log. In a terminal, the keys a, e and u accept,
    extend and undo the update.
    """
    target, shown = targets.one(args), ""
    if target.kind.name not in READERS:
        _follow_settling(target, namespace, timeout_s, watch=watch)
        return

    def test(doc: Doc | None) -> bool:
        nonlocal shown
        if doc is None:
            raise Failure(f"{target} not found", reason="NotFound")
        done, line = progress({**doc, "kind": target.kind.name})
        if line != shown:
            shown = line
            output.write(line + "\n")
        return done or not watch

    if not _follow(target, namespace, test, Deadline(timeout_s)):
        raise timed_out(f"the rollout of {target}", target.at(namespace))


def _follow(
    target: Target, namespace: str, test: Callable[[Doc | None], bool], deadline: Deadline
) -> bool:
    """Return True once `test` accepts the workload, or False at the deadline."""
    client = Client()
    is_done = False

    def is_done_or_tried(doc: Doc | None) -> bool:
        nonlocal is_done
        is_done = test(doc)
        return is_done or bool(doc and is_on_probation(doc))

    if not until(client, target.kind, namespace, target.name, is_done_or_tried, deadline):
        return False
    return is_done or _follow_probation(client, target, namespace, test, deadline)


def _follow_probation(
    client: Client, target: Target, namespace: str, test: Callable[[Doc], bool], deadline: Deadline
) -> bool:
    """Go on as `_follow`, and show the log, the person's choices and an Unsettled verdict."""
    from edgek.cli.objects.versions.probation_wait import ProbationWait

    wait = ProbationWait(client, namespace, deadline, undo_open)
    while deadline.left_s:
        wait.pause([target])
        if test(client.get(target.kind.path(namespace, target.name))):
            return True
    return False


def undo_open(target: Target, doc: Doc) -> None:
    """Undo the open update that `doc` shows, with its data. Raises Failure after a no."""
    update = update_of(doc)
    group = update.group if update else None
    with_data = bool(group.claims if group else update and update.data)
    if not (group and group.claims):  # Otherwise `undo` asks, and says what is rewound.
        if update and group and update.new is None:
            raise Failure(f"{target} has no new template to undo")
        require_consent(Terminal(), f"Undo the update of {target}?", yes=False)
    _undo(Client(), target, doc["metadata"]["namespace"], 0, with_data=with_data, yes=False)


@rollout.command(epilog=options.examples("edgek rollout accept deploy/web -n blog"))
@_object_argument
@options.namespace_option
def accept(args: tuple[str, ...], namespace: str) -> None:
    """End a probation now, and keep the update."""
    from edgek.cli.objects.versions import decisions

    target = _with_history(args)
    client = Client()
    doc = client.get(target.kind.path(namespace, target.name))
    output.write(decisions.accept(client, target, doc) + "\n")


@rollout.command(epilog=options.examples("edgek rollout extend deploy/web -n blog --by 1h"))
@_object_argument
@click.option(
    "--by",
    "by_s",
    metavar="TIME",
    default="10m",
    show_default=True,
    callback=options.duration,
    help="How much more time.",
)
@options.namespace_option
def extend(args: tuple[str, ...], by_s: float, namespace: str) -> None:
    """Give an update more time to become ready."""
    from edgek.cli.objects.versions import decisions

    target = _with_history(args)
    client = Client()
    doc = client.get(target.kind.path(namespace, target.name))
    output.write(decisions.extend(client, target, doc, by_s) + "\n")


def _follow_settling(target: Target, namespace: str, timeout_s: float, *, watch: bool) -> None:
    """For a kind that only a newer agent knows, ask the agent whether it has settled."""
    from edgek.cli.inspect.why import explain
    from edgek.client.settling import wait_settled

    client = Client()
    if not _rolls_out(client.get(target.kind.path(namespace, target.name))):
        raise _no_rollouts(target)
    if watch:
        wait_settled(client, Terminal(), timeout_s, {(target.kind.name, namespace, target.name)})
    output.write(explain(client, target, namespace)[0] + "\n")


@rollout.command(epilog=options.examples("edgek rollout history deploy/web"))
@_object_argument
@click.option("--revision", type=int, metavar="N", help="Show the pod template of this revision.")
@options.namespace_option
def history(args: tuple[str, ...], revision: int | None, namespace: str) -> None:
    """List a workload's revisions, or show one."""
    target, client = _with_history(args), Client()
    known = _revisions(client, target, namespace)
    if revision is not None:
        output.write(output.yaml_text(revisions.template(_numbered(known, revision, target))))
        return
    output.write("REVISION   CHANGE-CAUSE\n")
    for number, doc in known:
        cause = (doc["metadata"].get("annotations") or {}).get(revisions.CAUSE, "<none>")
        one_line = cause.replace("\n", "\\n")
        output.write(f"{number:<10} {one_line}\n")


@rollout.command(
    epilog=options.examples("""
edgek rollout undo deploy/web
edgek rollout undo deploy/web --to-revision 2
edgek rollout undo sts/db --with-data
""")
)
@_object_argument
@click.option("--to-revision", type=int, default=0, metavar="N", help="[default: the previous one]")
@click.option("--with-data", is_flag=True, help="Rewind the data too, as described above.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
@options.accept_damage_option
@options.namespace_option
def undo(
    args: tuple[str, ...], to_revision: int, with_data: bool, yes: bool, namespace: str
) -> None:
    """Roll back to an earlier revision.

    For a workload of a Compose project, or of a group that updates together, --with-data takes
    the whole project or group back to before the last update, with all its versions and data.
    For any other workload, it restores the snapshots of that revision's claims.

    In a project or a group with data, it asks first, also without --with-data.
    """
    _undo(Client(), _with_history(args), namespace, to_revision, with_data=with_data, yes=yes)


def _undo(
    client: Client, target: Target, namespace: str, to_revision: int, *, with_data: bool, yes: bool
) -> None:
    known = _revisions(client, target, namespace)
    doc = client.get(target.kind.path(namespace, target.name))
    update = update_of(doc)
    group = update.group if update and update.group and update.group.claims else None
    if group or with_data:
        from edgek.cli.objects.versions import group_undo
    if with_data and not to_revision and group_undo.by_point(client, target, doc, yes=yes):
        return
    if update and group and with_data and not to_revision:
        group_undo.with_data(client, target, namespace, update.number, group, yes=yes)
        return
    runs = known[-1][0] if known and update and update.state == ROLLED_BACK else 0
    to_revision = to_revision or runs  # After a rollback, the previous template already runs.
    if not to_revision:
        if len(known) < 2:
            raise Failure(f"{target} has no earlier revision")
        to_revision, earlier = known[-2]
    else:
        earlier = _numbered(known, to_revision, target)
    if doc["spec"].get("paused"):
        raise Failure(
            f"{target} is paused", f"edgek rollout resume {target.at(namespace)}, then undo"
        )
    is_rejected = runs and any(revisions.digests(each) for _, each in known)
    if revisions.is_wanted(doc, earlier, known[-1][1]) and not is_rejected:
        same = f"{target} already has the template of revision {to_revision}"
        if with_data:
            command = f"edgek volume recover {namespace}/CLAIM"
            raise Failure(same, f"to take only its data back, choose a copy with `{command}`")
        output.write(same + "\n")
        return
    patch = revisions.undo_patch(doc, earlier, data=with_data)
    has_run = group is not None and (group.is_over or group.runs_new)
    if update and group and has_run and not with_data and to_revision != runs:
        group_undo.agree_to_keep(target, namespace, group, yes=yes)
        if group.runs_new:  # The old version would wait for this choice.
            path = f"/metadata/annotations/{ACCEPT.replace('/', '~1')}"
            patch.append({"op": "add", "path": path, "value": str(update.number)})
    client.patch(target.kind.path(namespace, target.name), patch, "application/json-patch+json")
    output.write(f"{target} rolled back to revision {to_revision}\n")
    if with_data and to_revision != runs:
        when = "are being restored" if doc["spec"].get("replicas") else "are restored at its start"
        output.write(f"its claims {when}, and their present data goes to the trash\n")
        group_undo.await_own_claims(client, target, namespace)


@rollout.command(epilog=options.examples("edgek rollout retry deploy/web"))
@_object_argument
@options.namespace_option
def retry(args: tuple[str, ...], namespace: str) -> None:
    """Try a template or an image again that was rolled back."""
    from edgek.cli.objects.versions import rollout_retry

    output.write(rollout_retry.run(Client(), _with_history(args), namespace) + "\n")


@rollout.command(
    epilog=options.examples("""
edgek rollout restart deploy/web
edgek rollout restart deploy -l app=web
""")
)
@_choice
def restart(**opts: Any) -> None:
    """Replace all pods with a rolling update."""
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    patch = {"spec": {"template": {"metadata": {"annotations": {RESTARTED: now}}}}}
    _change(patch, "restarted", refused="paused", where=True, **opts)


@rollout.command(
    epilog=options.examples("""
edgek rollout pause deploy/web
edgek rollout pause autoscaler/workers
""")
)
@_choice
def pause(**opts: Any) -> None:
    """Hold back template changes, or an autoscaler."""
    _change({"spec": {"paused": True}}, "paused", refused="already paused", where=True, **opts)


@rollout.command(epilog=options.examples("edgek rollout resume deploy/web"))
@_choice
def resume(**opts: Any) -> None:
    """Continue a paused rollout or autoscaler."""
    _change({"spec": {"paused": None}}, "resumed", refused="not paused", where=False, **opts)


def _change(patch: Doc, done: str, *, refused: str, where: bool, **opts: Any) -> None:
    """Patch each object unless its paused state equals `where`. Raises Failure for the skipped ones
    at the end."""
    client, left = Client(), list[tuple[Target, str]]()
    for target, namespace, paused in _each(client, any_kind=done == "restarted", **opts):
        if paused is where:
            left.append((target, namespace))
            continue
        annotated = {"metadata": {"annotations": {PAUSED: "true" if where else None}}}
        path = target.kind.path(namespace, target.name)
        client.patch(path, annotated if target.kind.name in AUTOSCALERS else patch)
        output.write(f"{target} {done}\n")
    if left:
        first = Target.at(*left[0])
        hint = f"edgek rollout resume {first}, then restart" if done == "restarted" else ""
        raise Failure("; ".join(f"{target} is {refused}" for target, _ in left), hint)


def _each(
    client: Client,
    args: tuple[str, ...],
    reader: Reader,
    namespace: str,
    selector: str,
    *,
    any_kind: bool,
) -> Iterator[tuple[Target, str, bool]]:
    """Yield (object, namespace, whether it is paused). A kind without names means all of it."""
    found = chosen(client, args, reader, namespace, selector=selector, everything=True)
    # Files with a Deployment name its rollout, and not the autoscaler beside it.
    has_deployment = reader.files and any(t.kind.name == "Deployment" for t, _ in found)
    scalers = not any_kind and not has_deployment
    for target, where in found:
        deployment = target.kind.name == "Deployment"
        path = target.kind.path(where, target.name)
        if deployment or (any_kind and client.exists(path) and _rolls_out(client.get(path))):
            yield target, where, bool(client.get(path)["spec"].get("paused"))
        elif scalers and target.kind.name in AUTOSCALERS:
            annotations = client.get(path)["metadata"].get("annotations") or {}
            yield target, where, annotations.get(PAUSED, "false").lower() not in NOT_PAUSED
        elif not reader.files:  # Files may also describe objects of other kinds.
            client.get(path)
            raise _no_rollouts(target)


def _rolls_out(doc: Doc) -> bool:
    """Whether a workload other than a Deployment replaces its pods when its template changes."""
    return "updateStrategy" in (doc.get("spec") or {})


def _no_rollouts(target: Target) -> Failure:
    if target.kind.revisioned:
        hint = "to hold back template changes, set spec.updateStrategy.type to OnDelete"
        return Failure(f"{target} cannot be paused or resumed; only a Deployment can", hint)
    hint = "name a Deployment, DaemonSet or StatefulSet"
    return Failure(f"{target} has no rollouts that this command can use", hint)


def _with_history(args: tuple[str, ...]) -> Target:
    target = targets.one(args)
    if not target.kind.revisioned:
        raise _no_rollouts(target)
    return target


def _revisions(client: Client, target: Target, namespace: str) -> list[tuple[int, Doc]]:
    """The ReplicaSets or ControllerRevisions with their numbers, which a partition can repeat."""
    doc = client.get(target.kind.path(namespace, target.name))
    holder = kinds.find(revisions.holder_kind(doc))
    return revisions.numbered(doc, client.get(holder.path(namespace))["items"])


def _numbered(known: list[tuple[int, Doc]], number: int, target: Target) -> Doc:
    found = dict(known)
    if number not in found:
        shown = ", ".join(map(str, found)) or "none"
        raise Failure(f"{target} has no revision {number}", f"its revisions are: {shown}")
    return found[number]
