"""StatefulSet (apps/v1): runs pods that keep their name, their DNS name and their volumes.

Source: k8s.io/kubernetes/pkg/apis/apps.
"""

from __future__ import annotations

from edgek.api.kind import Kind, fill
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim, PersistentVolumeClaimStatus
from edgek.api.machinery import fields, rules
from edgek.api.machinery.indexes import selector_pair, template_labels
from edgek.api.machinery.rules import IMMUTABLE, Findings, label_problem
from edgek.api.meta import Condition, IntOrString, LabelSelector, always
from edgek.api.podspec import defaults, replicated
from edgek.api.podspec.spec import PodTemplateSpec
from edgek.api.podspec.validation_volumes import claim_spec
from edgek.api.volume import PersistentVolumeClaimVolumeSource, Volume
from edgek.api.workload import OnNodeLost, Workload
from edgek.util.classes import evolve, field, frozen

POD_NAME = "statefulset.kubernetes.io/pod-name"
POD_INDEX = "apps.kubernetes.io/pod-index"
REVISION = "controller-revision-hash"  # label: the name of the pod's ControllerRevision

ORDERED, PARALLEL = "OrderedReady", "Parallel"
ROLLING, ON_DELETE = "RollingUpdate", "OnDelete"
RETAIN, DELETE = "Retain", "Delete"
NAME_CHARS_MAX = 52  # A dash and an ordinal of up to ten digits make it a host name.
_FIXED = ("selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates")


@frozen(kw_only=True)
class RollingUpdateStatefulSetStrategy:
    partition: int | None = None
    max_unavailable: IntOrString | None = None


@frozen(kw_only=True)
class StatefulSetUpdateStrategy:
    type: str | None = None  # RollingUpdate, OnDelete
    rolling_update: RollingUpdateStatefulSetStrategy | None = None


@frozen(kw_only=True)
class StatefulSetPersistentVolumeClaimRetentionPolicy:
    when_deleted: str | None = None  # Retain, Delete
    when_scaled: str | None = None  # Retain, Delete


@frozen(kw_only=True)
class StatefulSetOrdinals:
    start: int | None = None


@frozen(kw_only=True)
class StatefulSetSpec:
    replicas: int | None = None
    selector: LabelSelector | None = None
    template: PodTemplateSpec = field(factory=PodTemplateSpec)
    volume_claim_templates: tuple[PersistentVolumeClaim, ...] = ()
    service_name: str | None = None
    pod_management_policy: str | None = None  # OrderedReady, Parallel
    update_strategy: StatefulSetUpdateStrategy = field(factory=StatefulSetUpdateStrategy)
    revision_history_limit: int | None = None
    min_ready_seconds: int | None = None
    persistent_volume_claim_retention_policy: StatefulSetPersistentVolumeClaimRetentionPolicy = (
        field(factory=StatefulSetPersistentVolumeClaimRetentionPolicy)
    )
    ordinals: StatefulSetOrdinals | None = None


@frozen(kw_only=True)
class StatefulSetStatus:
    observed_generation: int | None = None
    replicas: int = always(0)
    ready_replicas: int | None = None
    available_replicas: int = always(0)
    current_replicas: int | None = None
    updated_replicas: int | None = None
    current_revision: str | None = None
    update_revision: str | None = None
    collision_count: int | None = None
    conditions: tuple[Condition, ...] = ()


@frozen(kw_only=True)
class StatefulSet(Workload):
    API_VERSION = "apps/v1"
    KIND = "StatefulSet"
    ON_NODE_LOST = OnNodeLost.STAY
    SCALES = REVISIONED = True
    GENERATED_LABELS = (POD_NAME, POD_INDEX, REVISION)
    spec: StatefulSetSpec = field(factory=StatefulSetSpec)
    status: StatefulSetStatus = field(factory=StatefulSetStatus)

    def identity(self) -> None:
        """Each pod's fencing lease is for its own name."""

    def ordinals(self) -> range:
        """Return the ordinals of the pods that should exist."""
        start = (self.spec.ordinals.start if self.spec.ordinals else None) or 0
        return range(start, start + self.desired())

    def partition(self) -> int:
        """Return how many of the first pods a rolling update leaves alone."""
        rolling = self.spec.update_strategy.rolling_update
        return (rolling.partition if rolling else None) or 0

    def claim_volumes(self, pod_name: str) -> tuple[Volume, ...]:
        """Return the volumes that the claim templates add to the pod of that name."""
        return tuple(
            Volume(
                name=name,
                persistent_volume_claim=PersistentVolumeClaimVolumeSource(
                    claim_name=f"{name}-{pod_name}"
                ),
            )
            for name in dict.fromkeys(t.metadata.name for t in self.spec.volume_claim_templates)
        )


def _default(sts: StatefulSet) -> StatefulSet:
    spec = fill(sts.spec, revision_history_limit=10, pod_management_policy=ORDERED)
    strategy = spec.update_strategy
    if not strategy.type:
        strategy = fill(strategy, type=ROLLING, rolling_update=RollingUpdateStatefulSetStrategy())
    if strategy.type == ROLLING and strategy.rolling_update is not None:
        strategy = evolve(strategy, rolling_update=fill(strategy.rolling_update, partition=0))
    spec = evolve(
        spec,
        service_name=spec.service_name or None,
        update_strategy=strategy,
        template=defaults.template(spec.template),
        volume_claim_templates=tuple(map(_default_claim, spec.volume_claim_templates)),
        persistent_volume_claim_retention_policy=fill(
            spec.persistent_volume_claim_retention_policy, when_deleted=RETAIN, when_scaled=RETAIN
        ),
    )
    return evolve(sts, spec=spec)


def _default_claim(claim: PersistentVolumeClaim) -> PersistentVolumeClaim:
    """An exported template has a status and a written one has none. Both must compare equal."""
    spec = fill(claim.spec, volume_mode="Filesystem")
    return evolve(claim, spec=spec, status=PersistentVolumeClaimStatus(phase="Pending"))


def _name_problem(name: str) -> str | None:
    if len(name) > NAME_CHARS_MAX:
        return f"expected at most {NAME_CHARS_MAX} characters, because it begins host names"
    return label_problem(name)


def _validate(found: Findings, sts: StatefulSet) -> None:
    spec = sts.spec
    replicated.validate(found, _with_claim_volumes(sts))
    found.valid("spec.serviceName", spec.service_name or None, label_problem)
    found.one_of("spec.podManagementPolicy", spec.pod_management_policy, (ORDERED, PARALLEL))
    found.at_least("spec.revisionHistoryLimit", spec.revision_history_limit, 0)
    found.at_least("spec.ordinals.start", spec.ordinals.start if spec.ordinals else None, 0)
    at, policy = "spec.persistentVolumeClaimRetentionPolicy", retention(sts)
    found.one_of(f"{at}.whenDeleted", policy.when_deleted, (RETAIN, DELETE))
    found.one_of(f"{at}.whenScaled", policy.when_scaled, (RETAIN, DELETE))
    _strategy(found, "spec.updateStrategy", spec.update_strategy)
    _claim_templates(found, spec.volume_claim_templates)


def retention(sts: StatefulSet) -> StatefulSetPersistentVolumeClaimRetentionPolicy:
    return sts.spec.persistent_volume_claim_retention_policy


def _with_claim_volumes(sts: StatefulSet) -> StatefulSet:
    """Let containers mount the claims. They come last, so that errors keep their places."""
    template = sts.spec.template
    names = {volume.name for volume in template.spec.volumes}
    valid = (v for v in sts.claim_volumes("pod") if label_problem(v.name) is None)
    volumes = (*template.spec.volumes, *(v for v in valid if v.name not in names))
    template = evolve(template, spec=evolve(template.spec, volumes=volumes))
    return evolve(sts, spec=evolve(sts.spec, template=template))


def _strategy(found: Findings, at: str, strategy: StatefulSetUpdateStrategy) -> None:
    found.one_of(f"{at}.type", strategy.type, (ROLLING, ON_DELETE))
    rolling, at = strategy.rolling_update, f"{at}.rollingUpdate"
    if rolling is None:
        return
    if strategy.type == ON_DELETE:
        found.forbidden(at, "is allowed only with RollingUpdate", "set it to null")
    found.at_least(f"{at}.partition", rolling.partition, 0)
    most = rolling.max_unavailable
    if isinstance(most, int):
        found.at_least(f"{at}.maxUnavailable", most, 1)
    elif most is not None and most not in (f"{n}%" for n in range(1, 101)):
        expected = "expected a number or a percentage from 1% to 100%"
        found.check(f"{at}.maxUnavailable", expected, most)


def _claim_templates(found: Findings, claims: tuple[PersistentVolumeClaim, ...]) -> None:
    places = {f"spec.volumeClaimTemplates[{n}]": claim for n, claim in enumerate(claims)}
    for at, claim in places.items():
        meta = claim.metadata
        found.required(f"{at}.metadata.name", meta.name, label_problem)
        rules.labels(found, f"{at}.metadata.labels", meta.labels)
        rules.annotation_map(found, f"{at}.metadata.annotations", meta.annotations)
        claim_spec(found, f"{at}.spec", claim.spec)
    found.unique(((f"{at}.metadata.name", c.metadata.name) for at, c in places.items()), "the name")


def _validate_update(found: Findings, old: StatefulSet, new: StatefulSet) -> None:
    hint = "delete the StatefulSet with --cascade=orphan, which keeps its pods, and apply it again"
    for wire in fields.changed(old.spec, new.spec):
        if wire in _FIXED:
            found.forbidden(f"spec.{wire}", IMMUTABLE, hint, code="Immutable")


KIND = Kind(
    StatefulSet,
    short=("sts",),
    categories=("all",),
    home=True,
    default=_default,
    name_problem=_name_problem,
    validate=_validate,
    validate_update=_validate_update,
    indexes={"selector": selector_pair, "template": template_labels},
)
