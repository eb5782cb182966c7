"""WorkloadPolicy (edgek.dev/v1): what happens to pods during a failure, partition or update.

It is a separate object that selects pods by label, so that workload manifests stay plain
Kubernetes.
"""

from __future__ import annotations

from hashlib import blake2b
from ipaddress import IPv4Address, IPv4Interface

from edgek.api.duration import Duration
from edgek.api.kind import Kind
from edgek.api.kinds.cronjob import validate_schedule
from edgek.api.machinery.rules import Findings, selector, show, subdomain_problem
from edgek.api.meta import LabelSelector, Object, StrMap
from edgek.api.selectors import matches
from edgek.api.workload import WORKLOADS, OnNodeLost
from edgek.util.classes import field, frozen

ON_PARTITION = ("run", "stop", "witness")
NEWEST_FIRST, OLDEST_FIRST = "NewestFirst", "OldestFirst"
UPDATE_ORDERS = ("Ordinal", NEWEST_FIRST, OLDEST_FIRST)
RESTORE, KEEP = "Restore", "Keep"
KEEP_SNAPSHOTS = 3
PIN, TELL, APPLY = "Pin", "Tell", "Apply"
CHECK_SCHEDULE = "0 4 * * *"
LOST_AFTER_MS_MAX = 30 * 24 * 3_600_000  # 30 days
LAN_ADDRESS = "edgek.dev/LanAddress"  # a pod's condition
LAN_COMMAND = "sudo edgek host lan INTERFACE"
# What a policy can set: the names in a manifest, and in the class.
SETTINGS = {
    "lostAfter": "lost_after",
    "onPartition": "on_partition",
    "update": "update",
    "lan": "lan",
    "rollback": "rollback",
    "restartOnChange": "restart_on_change",
    "rebalance": "rebalance",
    "unprotected": "unprotected",
    "images": "images",
    "together": "together",
    "restorePoints": "restore_points",
}
# Controllers add labels with these endings to pods. Admission cannot see them in a template.
_GENERATED = ("-hash", "pod-name", "-index", "job-name", "controller-uid")


@frozen(kw_only=True)
class PolicyTarget:
    """Selects pods in the policy's namespace by their labels and their workload's kind."""

    # The kind of the pods' workload, or Pod for pods without one. If unset, any kind matches.
    kind: str | None = None
    selector: LabelSelector | None = None  # Matches the pods' labels. {} selects every pod.


@frozen(kw_only=True)
class PolicyUpdate:
    """Sets how a StatefulSet's rolling update proceeds."""

    # Which pod is replaced first. With Ordinal it is the one with the highest ordinal, with
    # NewestFirst the one with the least uptime, and with OldestFirst the one with the most.
    order: str | None = None


@frozen(kw_only=True)
class PolicyLan:
    """Gives one pod an IPv4 address and a MAC address of its own on its node's LAN."""

    address: str = ""  # An address with its prefix length, such as 192.0.2.53/24, or dhcp.
    gateway: str | None = None  # The LAN's router, for a fixed address.


@frozen(kw_only=True)
class PolicyRollback:
    """Rolls a new pod template back if its pods fail before they have been ready for a while."""

    probation: Duration | None = None  # How long the new pods must be ready. It is required.
    # How long a started pod may take to become ready. The default is a Deployment's
    # progressDeadlineSeconds, or 10m.
    deadline: Duration | None = None
    # With Restore, the claims go back to a snapshot from before the update. With Keep, they stay as
    # they are. If unset, a workload with a claim is not rolled back.
    data: str | None = None
    keep_snapshots: int | None = None  # How many of those snapshots a claim keeps, by default 3.


@frozen(kw_only=True)
class PolicyImages:
    """Keeps each image tag at one digest, which only an update changes."""

    # With Pin, nothing else happens. With Tell, edgek also checks the tags on the schedule and
    # reports newer images, and with Apply it updates to them. It is required.
    follow: str | None = None
    schedule: str | None = None  # In the syntax of a CronJob. The default is "0 4 * * *".
    time_zone: str | None = None  # Of the schedule. The default is UTC.
    min_age: Duration | None = None  # How long edgek must have known an image to apply it.


@frozen(kw_only=True)
class PolicyRestorePoints:
    """Says what the restore points of the namespace may lack. Backups do not heed it."""

    # Places as `edgek data` names them, or sub-folders of claims as CLAIM/PATH. A host path
    # does not include other places below it.
    leave_out: tuple[str, ...] = ()
    leave_out_once: tuple[str, ...] = ()  # The whole places that one restore point may lack.
    occasion: str | None = None  # Identifies that one point. `edgek data --once` sets it.


@frozen(kw_only=True)
class WorkloadPolicySpec:
    """Selects pods and sets what happens to them."""

    targets: PolicyTarget = field(factory=PolicyTarget)
    # How long a node may be unreachable before these pods count as lost.
    lost_after: Duration | None = None
    # What the pods do when their node is cut off. With run they keep running, and with stop they
    # stop. With witness a pod runs only while the voters grant its node a lease, so it never runs
    # twice.
    on_partition: str | None = None
    update: PolicyUpdate | None = None  # How a StatefulSet replaces these pods.
    lan: PolicyLan | None = None  # Only cluster administrators may set it.
    rollback: PolicyRollback | None = None  # For Deployments, StatefulSets and DaemonSets.
    # Whether a workload restarts when a ConfigMap or Secret that it uses has changed.
    restart_on_change: bool | None = None
    # Whether pods move to a node that has joined or returned, or that they prefer.
    rebalance: bool | None = None
    # The places with data that need no backup, replica or rollback, as `edgek data` names them. A
    # path includes what is below it. The lists of all policies that select a pod add up.
    unprotected: tuple[str, ...] | None = None
    images: PolicyImages | None = None  # For Deployments, StatefulSets and DaemonSets.
    # Whether these workloads update as one, whenever one of them can be rolled back.
    together: bool | None = None
    restore_points: PolicyRestorePoints | None = None  # The lists of all policies add up.


@frozen(kw_only=True)
class WorkloadPolicy(Object):
    """Sets what happens to pods when their node is unreachable or cut off, and in updates."""

    API_VERSION = "edgek.dev/v1"
    KIND = "WorkloadPolicy"
    spec: WorkloadPolicySpec = field(factory=WorkloadPolicySpec)

    def selects(self, kind: str, labels: StrMap) -> bool:
        """Return whether it applies to pods with these labels whose workload has this kind."""
        targets = self.spec.targets
        return targets.kind in (None, kind) and matches(targets.selector or LabelSelector(), labels)

    def gives_lan(self, labels: StrMap) -> bool:
        """Return whether it has `lan` and selects these labels, whatever the pod's kind."""
        selector = self.spec.targets.selector or LabelSelector()
        return self.spec.lan is not None and matches(selector, labels)

    def follows_tags(self) -> bool:
        return self.spec.images is not None and self.spec.images.follow != PIN

    def mac(self) -> str:
        """Return the MAC address on the LAN. DHCP reservations rely on this never changing."""
        name = f"{self.key.namespace}/{self.key.name}".encode()
        return "02:" + blake2b(name, digest_size=5).digest().hex(":")


def _validate(found: Findings, policy: WorkloadPolicy) -> None:
    spec = policy.spec
    found.one_of("spec.targets.kind", spec.targets.kind, (*found.workload_kinds, "Pod"))
    if spec.targets.selector is None:
        found.missing(
            "spec.targets.selector", "required field is missing; {} selects every pod here"
        )
    selector(found, "spec.targets.selector", spec.targets.selector)
    found.one_of("spec.onPartition", spec.on_partition, ON_PARTITION)
    if spec.lost_after is not None and spec.lost_after.ms > LOST_AFTER_MS_MAX:
        found.bad("spec.lostAfter", f"expected at most 720h, got {spec.lost_after}")
    if spec.update is not None:
        if spec.update.order is None:
            found.missing("spec.update.order")
        found.one_of("spec.update.order", spec.update.order, UPDATE_ORDERS)
        if spec.targets.kind not in (None, "StatefulSet"):
            found.forbidden("spec.update", "applies only to the pods of a StatefulSet")
    if all(getattr(spec, name) is None for name in SETTINGS.values()):
        found.missing("spec.lostAfter", f"one of {', '.join(SETTINGS)} is required")
    kind = WORKLOADS.get(spec.targets.kind or "")
    for wire in ("rollback", "restartOnChange", "images", "together"):
        is_set = getattr(spec, SETTINGS[wire]) is not None
        if is_set and spec.targets.kind and not (kind and kind.REVISIONED):
            found.forbidden(
                f"spec.{wire}", "applies only to a Deployment, StatefulSet or DaemonSet"
            )
    is_movable = kind and kind.SCALES and kind.ON_NODE_LOST is OnNodeLost.REPLACE
    if spec.rebalance and spec.targets.kind and not is_movable:
        found.forbidden("spec.rebalance", f"the pods of a {spec.targets.kind} cannot move")
    for n, name in enumerate(spec.unprotected or ()):
        if not (name.startswith("/") or ":/" in name) and subdomain_problem(name):
            expected = "expected a claim's name, an absolute path or SERVER:PATH"
            found.bad(f"spec.unprotected[{n}]", f"{expected}, got {show(name)}")
    if spec.unprotected == ():
        found.bad("spec.unprotected", "expected at least one place", "remove it, or the policy")
    if spec.rollback is not None:
        _validate_rollback(found, spec.rollback)
    if spec.lan is not None:
        _validate_lan(found, spec.lan, spec.targets.selector or LabelSelector())
    if spec.images is not None:
        _validate_images(found, spec.images)
    if spec.restore_points is not None:
        _validate_restore_points(found, spec.restore_points, spec.targets)


def _validate_restore_points(
    found: Findings, points: PolicyRestorePoints, targets: PolicyTarget
) -> None:
    at = "spec.restorePoints"
    if targets.kind or targets.selector not in (None, LabelSelector()):
        found.forbidden(at, "applies to a whole namespace", "use `targets: {selector: {}}`")
    for n, name in enumerate(points.leave_out):
        if not _is_place_or_sub_folder(name):
            expected = "expected CLAIM, CLAIM/PATH, an absolute path or SERVER:PATH"
            found.bad(f"{at}.leaveOut[{n}]", f"{expected}, got {show(name)}")
    for n, name in enumerate(points.leave_out_once):
        if subdomain_problem(name) and not _is_path(name):
            expected = "expected a claim's name, an absolute path or SERVER:PATH"
            found.bad(f"{at}.leaveOutOnce[{n}]", f"{expected}, got {show(name)}")
    if points.leave_out_once and not points.occasion:
        found.missing(f"{at}.occasion", "required with leaveOutOnce; use `edgek data --once`")


def _is_place_or_sub_folder(name: str) -> bool:
    """Return whether the name is an absolute path, SERVER:PATH, CLAIM or a plain CLAIM/PATH."""
    first, *folders = name.split("/")
    if "\0" in name:
        return False
    return _is_path(name) or (not subdomain_problem(first) and {"", ".", ".."}.isdisjoint(folders))


def _is_path(name: str) -> bool:
    """Return whether the name is an absolute path or SERVER:PATH."""
    first, slash, _ = name.partition("/")
    return bool(slash) and (not first or first.endswith(":")) and "\0" not in name


def _validate_images(found: Findings, images: PolicyImages) -> None:
    if images.follow is None:
        found.missing("spec.images.follow", "required field is missing; try Pin, Tell or Apply")
    found.one_of("spec.images.follow", images.follow, (PIN, TELL, APPLY))
    schedule = CHECK_SCHEDULE if images.schedule is None else images.schedule
    validate_schedule(found, schedule, images.time_zone, "spec.images")
    if images.min_age is not None and images.min_age.ms > LOST_AFTER_MS_MAX:
        found.bad("spec.images.minAge", f"expected at most 720h, got {images.min_age}")
    if images.follow == PIN and images != PolicyImages(follow=PIN):
        found.forbidden("spec.images", "Pin checks no tag, so it takes no other field", "use Tell")


def _validate_rollback(found: Findings, rollback: PolicyRollback) -> None:
    if rollback.probation is None:
        found.missing("spec.rollback.probation", "required field is missing; try 2m")
    for name, time in (("probation", rollback.probation), ("deadline", rollback.deadline)):
        if time is not None and not 1000 <= time.ms <= LOST_AFTER_MS_MAX:
            found.bad(f"spec.rollback.{name}", f"expected from 1s to 720h, got {time}")
    found.one_of("spec.rollback.data", rollback.data, (RESTORE, KEEP))
    found.at_least("spec.rollback.keepSnapshots", rollback.keep_snapshots, 1, 100)
    if rollback.keep_snapshots is not None and rollback.data != RESTORE:
        found.forbidden("spec.rollback.keepSnapshots", "only data: Restore takes snapshots")


def _validate_lan(found: Findings, lan: PolicyLan, pods: LabelSelector) -> None:
    for key in (*pods.match_labels, *(each.key for each in pods.match_expressions)):
        if key.endswith(_GENERATED):
            found.forbidden(
                "spec.targets.selector", f"with lan, select by another label than {key}"
            )
    if lan.address == "dhcp":
        if lan.gateway is not None:
            found.forbidden("spec.lan.gateway", "the DHCP server names the gateway")
        return
    try:
        own = IPv4Interface(lan.address)
    except ValueError:
        own = IPv4Interface(0)
    network = own.network
    special = network.is_multicast or network.is_loopback or network.is_reserved
    if special or network.prefixlen < 8 or own.ip in (network[0], network[-1]):
        expected = "expected dhcp, or a machine's address with its prefix length (192.0.2.53/24)"
        found.bad("spec.lan.address", f"{expected}, got {show(lan.address)}")
    elif lan.gateway is not None:
        try:
            router = IPv4Address(lan.gateway)
        except ValueError:
            router = own.ip
        if router == own.ip or not network[0] < router < network[-1]:
            expected = f"expected another machine's address in {network}"
            found.bad("spec.lan.gateway", f"{expected}, got {show(lan.gateway)}")


KIND = Kind(WorkloadPolicy, plural="workloadpolicies", short=("wp",), validate=_validate)
