"""DaemonSet (apps/v1): runs one pod on every node that its template admits.

Source: k8s.io/kubernetes/pkg/apis/apps.
"""

from __future__ import annotations

from edgek.api.kind import Kind, fill
from edgek.api.kinds.controllerrevision import REVISION_HASH
from edgek.api.machinery.indexes import selector_pair, template_labels
from edgek.api.machinery.rules import Findings
from edgek.api.meta import Condition, IntOrString, LabelSelector, always
from edgek.api.podspec import defaults, replicated
from edgek.api.podspec.spec import PodTemplateSpec
from edgek.api.podspec.validation import pod_template
from edgek.api.workload import OnNodeLost, Workload
from edgek.util.classes import evolve, field, frozen

ROLLING_UPDATE = "RollingUpdate"


@frozen(kw_only=True)
class RollingUpdateDaemonSet:
    max_surge: IntOrString | None = None
    max_unavailable: IntOrString | None = None


@frozen(kw_only=True)
class DaemonSetUpdateStrategy:
    type: str | None = None  # RollingUpdate, OnDelete
    rolling_update: RollingUpdateDaemonSet | None = None


@frozen(kw_only=True)
class DaemonSetSpec:
    selector: LabelSelector | None = None
    template: PodTemplateSpec = field(factory=PodTemplateSpec)
    update_strategy: DaemonSetUpdateStrategy = field(factory=DaemonSetUpdateStrategy)
    min_ready_seconds: int | None = None
    revision_history_limit: int | None = None


@frozen(kw_only=True)
class DaemonSetStatus:
    observed_generation: int | None = None
    desired_number_scheduled: int = always(0)
    current_number_scheduled: int = always(0)
    updated_number_scheduled: int | None = None
    number_misscheduled: int = always(0)
    number_ready: int = always(0)
    number_available: int | None = None
    number_unavailable: int | None = None
    conditions: tuple[Condition, ...] = ()

    UNSUPPORTED = {"collisionCount": "edgek does not report it"}
    IGNORED = {"collisionCount": (int,)}


@frozen(kw_only=True)
class DaemonSet(Workload):
    API_VERSION = "apps/v1"
    KIND = "DaemonSet"
    ON_NODE_LOST = OnNodeLost.PER_NODE
    REVISIONED = True
    GENERATED_LABELS = (REVISION_HASH,)
    spec: DaemonSetSpec = field(factory=DaemonSetSpec)
    status: DaemonSetStatus = field(factory=DaemonSetStatus)

    def desired(self) -> int:
        return self.status.desired_number_scheduled

    def identity(self) -> None:
        """Its pods never replace each other across nodes, so they share no leases."""


def _default(ds: DaemonSet) -> DaemonSet:
    strategy = fill(ds.spec.update_strategy, type=ROLLING_UPDATE)
    if strategy.type == ROLLING_UPDATE:
        rolling = strategy.rolling_update or RollingUpdateDaemonSet()
        strategy = evolve(strategy, rolling_update=fill(rolling, max_surge=0, max_unavailable=1))
    spec = fill(ds.spec, revision_history_limit=10)
    template = defaults.template(spec.template)
    return evolve(ds, spec=evolve(spec, update_strategy=strategy, template=template))


def _validate(found: Findings, ds: DaemonSet) -> None:
    spec, strategy = ds.spec, ds.spec.update_strategy
    found.at_least("spec.minReadySeconds", spec.min_ready_seconds, 0)
    found.at_least("spec.revisionHistoryLimit", spec.revision_history_limit, 0)
    replicated.template_selector(found, spec.selector, spec.template.metadata.labels)
    pod_template(found, "spec.template", spec.template)
    found.one_of("spec.updateStrategy.type", strategy.type, (ROLLING_UPDATE, "OnDelete"))
    if strategy.type == ROLLING_UPDATE and strategy.rolling_update is not None:
        _rolling_update(found, "spec.updateStrategy.rollingUpdate", strategy.rolling_update)


def _rolling_update(found: Findings, at: str, rolling: RollingUpdateDaemonSet) -> None:
    numbers = []
    for name, value in ("maxSurge", rolling.max_surge), ("maxUnavailable", rolling.max_unavailable):
        numbers.append(number := replicated.count_or_percent(found, f"{at}.{name}", value))
        if isinstance(value, str) and (number or 0) > 100:
            found.bad(f"{at}.{name}", f"expected at most 100%, got {value}")
    if numbers == [0, 0]:
        found.bad(f"{at}.maxUnavailable", "cannot be 0 when maxSurge is 0")
    elif all((number or 0) > 0 for number in numbers):
        found.bad(f"{at}.maxSurge", "needs maxUnavailable to be 0", "add maxUnavailable: 0")


KIND = Kind(
    DaemonSet,
    short=("ds",),
    categories=("all",),
    default=_default,
    validate=_validate,
    validate_update=replicated.validate_update,
    accepts_update=replicated.keeps_selector,
    indexes={"selector": selector_pair, "template": template_labels},
)
