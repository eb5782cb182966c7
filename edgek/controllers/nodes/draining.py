"""Drains a node, and waits until its pods are gone.

First, each pod that may run twice gets a replacement, and goes when that is available
(`workloads/drain_moves.py`). Then the others are evicted as their disruption budgets allow. They
come last because a replacement may need them to become ready, as it needs its database. A Job's pod
sends its results before it goes, and the drain waits for as long as those copies advance.

This is the one implementation. It sends only ordinary requests, through an `Api`: `edgek drain` and
`edgek node reboot` run it, and the agent runs it for the dashboard as the page's user.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from typing import NamedTuple, Protocol, cast
from urllib.parse import urlencode

from edgek.api import parsed_texts
from edgek.api.answers import replacements
from edgek.api.answers.replacements import Replacement
from edgek.api.document import Doc
from edgek.api.results import COPIED
from edgek.util.humanize import counted
from edgek.util.selector_text import selector_text

VOLUME_NODE = "edgek.dev/node"  # annotation of a PersistentVolume: the node that has its data
NAMED_MAX = 10  # pods named one by one; beyond, their number
BUDGET_WAIT_S = 30.0  # Then the eviction is retried even if the budget has not changed.
STALE_WAIT_S = 1.0  # for a budget whose status allows the eviction that it has just refused
MOVE_WAIT_S = 1.0  # between two questions about the pods that are moving
STOP_S = 60.0  # is added to the time once --force has stopped waiting for replacements
COPY_WAIT_S = 2.0  # between two questions about the pods that copy their results
COPY_STALL_S = 60.0  # The drain stops if none of those copies advances for this long.


class Deadline(Protocol):
    whole_s: float

    @property
    def left_s(self) -> float: ...

    def extend(self, by_s: float) -> None: ...


class Api(Protocol):
    async def ask(
        self, method: str, path: str, body: object = None, tolerated: Collection[str] = ()
    ) -> Doc:
        """Raises for a refusal, but returns its Status if its reason is tolerated."""

    async def until(
        self, kind: str, meta: Doc, test: Callable[[Doc | None], bool], seconds: float
    ) -> bool:
        """Return True once `test` accepts the object (None if missing), or False after the time."""


class Progress(NamedTuple):
    # Of the pod with this uid: Pinned, Moving, Blocked or Evicted.
    # Of the node: Copying, Drained or Away.
    state: str
    text: str
    uid: str = ""


class Stopped(Exception):
    """The drain cannot go on. `reason` is as in a Kubernetes Status."""

    def __init__(self, message: str, hint: str = "", reason: str = "") -> None:
        super().__init__(message)
        self.message, self.hint, self.reason = message, hint, reason


class Late(NamedTuple):
    """A pod that was not replaced in time."""

    pod: Doc
    answer: Replacement

    def line(self) -> str:
        return f"pod {pod_name(self.pod)}: {self.answer['reason']}"


class Drain:
    """The caller cordons the node first. The methods raise Stopped, and what the Api raises."""

    def __init__(self, api: Api, report: Callable[[Progress], Awaitable[None]]) -> None:
        self._api, self._report = api, report
        self._told: dict[str, str] = {}  # the last report on each pod's move, by uid

    async def run(
        self,
        node: str,
        pods: Sequence[Doc],
        grace_s: int | None,
        deadline: Deadline,
        *,
        force: bool = False,
        limits_copies: bool = False,
    ) -> None:
        """With `force`, a pod whose replacement is not ready at the deadline is evicted. The
        deadline holds for the copies of results only with `limits_copies`."""
        status = (await self._api.ask("GET", f"/api/v1/nodes/{node}")).get("status") or {}
        conditions = {c["type"]: c["status"] for c in status.get("conditions") or ()}
        await self.report_volumes(node, pods)
        late = await self.replace(pods, grace_s, deadline)
        if late and not force:
            raise _not_replaced(node, late, deadline)
        for each in late:
            text = f"{each.line()}; --force evicts it all the same"
            await self._report(Progress("Blocked", text, each.pod["metadata"]["uid"]))
        if late:
            deadline.extend(max(STOP_S, deadline.whole_s))
        blocked = []
        for pod in pods:
            may_move = all(each.pod is not pod for each in late)
            if blocker := await self.evict(pod, grace_s, deadline, may_move=may_move):
                blocked.append(blocker)
        if blocked:
            how = "blocked" if deadline.left_s else f"still blocked after {deadline.whole_s:.0f}s"
            raise Stopped(
                f"drain {node}: {how}:\n  " + "\n  ".join(blocked),
                "relax the budget, add replicas, or wait until more pods are ready; the node stays "
                f"cordoned until you run: edgek uncordon {node}",
                "TooManyRequests" if deadline.left_s else "Timeout",
            )
        if conditions.get("Ready") == "Unknown":
            await self._report_away(node, pods)
            return
        for pod in pods:
            await self.await_gone(pod, deadline, or_copying=True)
        if senders := [pod for pod in pods if pod["spec"].get("results")]:
            await self._await_copies(node, senders, deadline if limits_copies else None)
            deadline.extend(STOP_S)
        for pod in senders:
            await self.await_gone(pod, deadline)
        await self._report(Progress("Drained", f"node/{node} drained"))

    async def _await_copies(
        self, node: str, senders: Sequence[Doc], deadline: Deadline | None
    ) -> None:
        uids, still_s = {pod["metadata"]["uid"] for pod in senders}, 0.0
        advanced: dict[str, str] = {}  # when each pod's copy last advanced, by uid
        while True:
            here = (pod for pod in await pods_on(self._api, node) if pod["metadata"]["uid"] in uids)
            if not (copying := list(filter(_copy_of, here))):
                return
            text = f"waiting for the results of {counted(len(copying), 'pod')} to arrive"
            await self._tell(Progress("Copying", text))
            before = advanced
            advanced = {p["metadata"]["uid"]: _copy_of(p).get("lastProbeTime", "") for p in copying}
            if any(advanced.get(uid) not in (at, "") for uid, at in before.items()):
                still_s = 0.0
            if still_s >= COPY_STALL_S:
                raise _not_copied(node, copying, f"made no progress for {COPY_STALL_S:.0f}s")
            if deadline is not None and deadline.left_s <= 0:
                raise _not_copied(node, copying, f"have not ended after {deadline.whole_s:.0f}s")
            first = copying[0]["metadata"]
            await self._api.until("Pod", first, lambda doc: not _copy_of(doc or {}), COPY_WAIT_S)
            still_s += COPY_WAIT_S

    async def replace(
        self, pods: Sequence[Doc], grace_s: int | None, deadline: Deadline
    ) -> list[Late]:
        """Have each pod replaced that can get its replacement first, and wait until it is being
        deleted. Return those that are still there at the deadline."""
        pending = list(pods)
        while True:
            answers = [Late(pod, await self._advance(pod, grace_s)) for pod in pending]
            late = [each for each in answers if each.answer["state"] in ("Moving", "Waiting")]
            if not late or deadline.left_s <= 0:
                return late
            pending = [each.pod for each in answers if each.answer["state"] != "Gone"]
            seconds = min(MOVE_WAIT_S, deadline.left_s)
            await self._api.until("Pod", late[0].pod["metadata"], _is_leaving, seconds)

    def has_replaced(self, pod: Doc) -> bool:
        return self._told.get(pod["metadata"]["uid"]) == _replaced(pod).text

    async def _advance(self, pod: Doc, grace_s: int | None) -> Replacement:
        meta, answer = pod["metadata"], await replacement(self._api, pod)
        if answer["state"] == "Moving":
            text = f"pod/{meta['name']} is moving to {answer['node']}, as {answer['name']}"
            await self._tell(Progress("Moving", text, meta["uid"]))
        elif answer["state"] == "Waiting":
            await self._tell(Progress("Blocked", Late(pod, answer).line(), meta["uid"]))
        elif answer["state"] == "Gone" and meta["uid"] in self._told:
            if grace_s is not None:  # Its controller has given it the pod's own grace period.
                await self._try(meta, grace_s, dry_run=False)
            await self._tell(_replaced(pod))
        return answer

    async def _tell(self, progress: Progress) -> None:
        if self._told.get(progress.uid) != progress.text:
            self._told[progress.uid] = progress.text
            await self._report(progress)

    async def report_volumes(self, node: str, pods: Sequence[Doc]) -> None:
        for pod in pods:
            if await is_pinned(self._api, pod, node):
                text = (
                    f"pod/{pod['metadata']['name']} has its volume on {node} and cannot move; "
                    f"it will wait for the node to return (edgek uncordon {node})"
                )
                await self._report(Progress("Pinned", text, pod["metadata"]["uid"]))

    async def evict(
        self,
        pod: Doc,
        grace_s: int | None,
        deadline: Deadline,
        *,
        dry_run: bool = False,
        may_move: bool = False,
    ) -> str:
        """Evict a pod as soon as its budget allows. Returns what blocks it if waiting is futile.

        With `may_move`, it gets its replacement first if that has become possible meanwhile."""
        meta, reported = pod["metadata"], ""
        while True:
            if may_move and (late := await self.replace([pod], grace_s, deadline)):
                return late[0].line()
            if self.has_replaced(pod):
                return ""
            refused = await self._try(meta, grace_s, dry_run)
            if refused is None:
                break
            blocker = f"pod {pod_name(pod)}: {refused['message']}"
            if deadline.left_s <= 0:
                return blocker
            if blocker != reported:
                reported = blocker
                await self._report(Progress("Blocked", blocker, meta["uid"]))
            if stranded := await self._await_budget(meta["namespace"], refused, deadline):
                why = f"Pod {listed(stranded)} cannot start while its volume's node is cordoned."
                return f"{blocker} {why}"
        if not dry_run:
            await self._report(Progress("Evicted", f"pod/{meta['name']} evicted", meta["uid"]))
        return ""

    async def _try(self, meta: Doc, grace_s: int | None, dry_run: bool) -> Doc | None:
        """Return the Status of the budget's refusal, or None if the pod is evicted or gone."""
        options: Doc = {"preconditions": {"uid": meta["uid"]}}
        if grace_s is not None:
            options["gracePeriodSeconds"] = grace_s
        body = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "deleteOptions": options,
            "metadata": {"name": meta["name"], "namespace": meta["namespace"]},
        }
        path = f"/api/v1/namespaces/{meta['namespace']}/pods/{meta['name']}/eviction"
        path += "?dryRun=All" if dry_run else ""
        # Conflict means that another pod has its name now.
        status = await self._api.ask(
            "POST", path, body, ("NotFound", "Conflict", "TooManyRequests")
        )
        return status if status.get("reason") == "TooManyRequests" else None

    async def _await_budget(self, namespace: str, refused: Doc, deadline: Deadline) -> list[str]:
        """Wait until the budget that refused changes, or some time has passed.

        If it cannot allow an eviction during this drain, return the pods that it waits for in vain.
        """
        budget = parsed_texts.facts_of_status(refused).get("budget")
        if not budget:
            raise Stopped(refused["message"])
        path = f"/apis/policy/v1/namespaces/{namespace}/poddisruptionbudgets/{budget}"
        pdb = await self._api.ask("GET", path, tolerated=("NotFound",))
        if pdb["kind"] == "Status":
            return []
        status, version = pdb.get("status") or {}, pdb["metadata"]["resourceVersion"]
        allows = status.get("disruptionsAllowed", 0) > 0
        stranded = [] if allows else await self._stranded(pdb)
        possible = status.get("expectedPods", 0) - len(stranded)
        if stranded and possible <= status.get("desiredHealthy", -1):
            return stranded

        def changed(doc: Doc | None) -> bool:
            return doc is None or doc["metadata"]["resourceVersion"] != version

        seconds = min(STALE_WAIT_S if allows else BUDGET_WAIT_S, deadline.left_s)
        await self._api.until("PodDisruptionBudget", pdb["metadata"], changed, seconds)
        return []

    async def _stranded(self, pdb: Doc) -> list[str]:
        """The budget's stopping or pending pods whose volume is on a cordoned node."""
        query = urlencode({"labelSelector": selector_text(pdb["spec"].get("selector") or {})})
        path = f"/api/v1/namespaces/{pdb['metadata']['namespace']}/pods?{query}"
        nodes = (await self._api.ask("GET", "/api/v1/nodes"))["items"]
        cordoned = {n["metadata"]["name"] for n in nodes if n.get("spec", {}).get("unschedulable")}
        stopping: list[str] = []
        pending: list[str] = []
        for pod in (await self._api.ask("GET", path))["items"]:
            deleted = "deletionTimestamp" in pod["metadata"]
            waits = deleted or not pod["spec"].get("nodeName")
            if waits and await _volume_node(self._api, pod) in cordoned:
                (stopping if deleted else pending).append(pod_name(pod))
        return max(stopping, pending, key=len)  # A pod and its replacement must not count twice.

    async def await_gone(self, pod: Doc, deadline: Deadline, *, or_copying: bool = False) -> None:
        meta = pod["metadata"]

        def gone(doc: Doc | None) -> bool:
            if doc is None or doc["metadata"]["uid"] != meta["uid"]:
                return True
            return or_copying and bool(_copy_of(doc))

        if not await self._api.until("Pod", meta, gone, deadline.left_s):
            raise Stopped(
                f"pod {pod_name(pod)} did not stop in time",
                f"find out why: edgek why pod/{meta['name']} -n {meta['namespace']}",
                "Timeout",
            )

    async def _report_away(self, node: str, pods: Sequence[Doc]) -> None:
        kept = [
            pod_name(pod)
            for pod in pods
            if controller_kind(pod) == "StatefulSet" or await _volume_node(self._api, pod)
        ]
        staying = f", but not for {listed(kept)}" if kept else ""
        text = (
            f"node/{node} is unreachable: {counted(len(pods), 'pod')} marked for deletion will "
            f"stop when it returns; controllers start replacements on other nodes{staying}\n"
            f"if it will not return: edgek node remove {node}"
        )
        await self._report(Progress("Away", text))


async def replacement(api: Api, pod: Doc, *, dry_run: bool = False) -> Replacement:
    """Start the pod's replacement if it can get one first, and return how far that has come."""
    meta = pod["metadata"]
    query = {"uid": meta["uid"], "dryRun": "All"} if dry_run else {"uid": meta["uid"]}
    path = f"{replacements.path(meta['namespace'], meta['name'])}?{urlencode(query)}"
    return cast("Replacement", await api.ask("POST", path))


def _is_leaving(pod: Doc | None) -> bool:
    return pod is None or "deletionTimestamp" in pod["metadata"]


def _replaced(pod: Doc) -> Progress:
    return Progress("Evicted", f"pod/{pod['metadata']['name']} replaced", pod["metadata"]["uid"])


def _not_replaced(node: str, late: Sequence[Late], deadline: Deadline) -> Stopped:
    head = f"drain {node}: not replaced after {deadline.whole_s:.0f}s, and still running:"
    first, about = late[0], f"pod/{late[0].answer['name'] or late[0].pod['metadata']['name']}"
    return Stopped(
        "\n  ".join([head, *(each.line() for each in late)]),
        f"find out why: edgek why {about} -n {first.pod['metadata']['namespace']}\n"
        "  then drain again, with --force to accept an outage; the node stays cordoned until you "
        f"run: edgek uncordon {node}",
        "Timeout",
    )


def _not_copied(node: str, pods: Sequence[Doc], how: str) -> Stopped:
    lines = [f"pod {pod_name(p)}: {_copy_of(p).get('message') or 'copying'}" for p in pods]
    if len(lines) > NAMED_MAX:
        lines[NAMED_MAX:] = [f"and {len(lines) - NAMED_MAX} more"]
    about = f"pod/{pods[0]['metadata']['name']} -n {pods[0]['metadata']['namespace']}"
    return Stopped(
        "\n  ".join([f"drain {node}: the copies of these pods' results {how}:", *lines]),
        f"find out why: edgek why {about}\n"
        f"  nothing of them runs, and their files stay on {node} until they have arrived; the node "
        f"stays cordoned until you run: edgek uncordon {node}",
        "Timeout",
    )


async def pods_on(api: Api, node: str, selector: str = "") -> list[Doc]:
    """Pods bound to the node that have not ended."""
    query = urlencode({"fieldSelector": f"spec.nodeName={node}", "labelSelector": selector})
    pods = (await api.ask("GET", f"/api/v1/pods?{query}"))["items"]
    return [p for p in pods if (p.get("status") or {}).get("phase") not in ("Succeeded", "Failed")]


async def is_pinned(api: Api, pod: Doc, node: str) -> bool:
    """Whether the pod's replacement must wait for this node, because its volume is there."""
    return bool(controller_kind(pod)) and await _volume_node(api, pod) == node


async def _volume_node(api: Api, pod: Doc) -> str:
    """The node that has the data of the pod's claims, or "" if none is known to the user."""
    unknown = ("NotFound", "Forbidden")
    for name in claims(pod):
        path = f"/api/v1/namespaces/{pod['metadata']['namespace']}/persistentvolumeclaims/{name}"
        claim = await api.ask("GET", path, tolerated=unknown)
        if bound := claim.get("spec", {}).get("volumeName"):
            volume = await api.ask("GET", f"/api/v1/persistentvolumes/{bound}", tolerated=unknown)
            if node := (volume["metadata"].get("annotations") or {}).get(VOLUME_NODE):
                return str(node)
    return ""


def evictable(pods: Iterable[Doc]) -> list[Doc]:
    return [pod for pod in pods if controller_kind(pod) != "DaemonSet"]


def refusal(
    node: str, pods: Sequence[Doc], *, force: bool, ignore_daemonsets: bool
) -> tuple[str, str] | None:
    """The message and the hint if some pods need --force or --ignore-daemonsets."""
    daemons = [pod_name(pod) for pod in pods if controller_kind(pod) == "DaemonSet"]
    if daemons and not ignore_daemonsets:
        return (
            f"cannot evict pods that a DaemonSet would recreate: {listed(daemons)}",
            f"to leave them running: edgek drain {node} --ignore-daemonsets",
        )
    bare = [pod_name(pod) for pod in pods if not (controller_kind(pod) or _copy_of(pod))]
    if bare and not force:
        return (
            f"cannot evict pods that no controller would recreate: {listed(bare)}",
            f"to delete them anyway: edgek drain {node} --force",
        )
    return None


def _copy_of(pod: Doc) -> Doc:
    """The condition of a pod that only copies its results, which is empty for any other pod."""
    found = (pod.get("status") or {}).get("conditions") or ()
    return next((c for c in found if c["type"] == COPIED and c["status"] == "False"), {})


def controller_kind(pod: Doc) -> str:
    """The kind of the pod's controller, or "" if it has none."""
    owners = pod["metadata"].get("ownerReferences") or ()
    return next((ref["kind"] for ref in owners if ref.get("controller")), "")


def claims(pod: Doc) -> Iterator[str]:
    sources = (v.get("persistentVolumeClaim") for v in pod["spec"].get("volumes") or ())
    return (source["claimName"] for source in sources if source)


def pod_name(pod: Doc) -> str:
    return f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"


def listed(items: Iterable[str]) -> str:
    names = list(items)
    more = len(names) - NAMED_MAX
    return ", ".join(names[:NAMED_MAX]) + (f" and {more} more" if more > 0 else "")
