"""Deployment (apps/v1): rolls out changes to pods, with one ReplicaSet for each template.

Source: k8s.io/kubernetes/pkg/apis/apps.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.document import Document
from edgek.api.kind import Kind, fill
from edgek.api.machinery.indexes import selector_pair, template_labels
from edgek.api.machinery.rules import Findings
from edgek.api.meta import Condition, IntOrString, LabelSelector, always
from edgek.api.podspec import defaults, replicated
from edgek.api.podspec.spec import PodTemplateSpec
from edgek.api.workload import OnNodeLost, Workload
from edgek.util.classes import evolve, field, frozen


@frozen(kw_only=True)
class RollingUpdateDeployment:
    max_surge: IntOrString | None = None
    max_unavailable: IntOrString | None = None


@frozen(kw_only=True)
class DeploymentStrategy:
    type: str | None = None  # RollingUpdate, Recreate
    rolling_update: RollingUpdateDeployment | None = None


@frozen(kw_only=True)
class DeploymentSpec:
    replicas: int | None = None
    selector: LabelSelector | None = None
    template: PodTemplateSpec = field(factory=PodTemplateSpec)
    strategy: DeploymentStrategy | None = field(default=None, metadata={"patch": "retainKeys"})
    min_ready_seconds: int | None = None
    revision_history_limit: int | None = None
    progress_deadline_seconds: int | None = None
    paused: bool | None = None


@frozen(kw_only=True)
class DeploymentStatus:
    observed_generation: int | None = None
    replicas: int = always(0)
    updated_replicas: int | None = None
    ready_replicas: int | None = None
    available_replicas: int | None = None
    unavailable_replicas: int | None = None
    conditions: tuple[Condition, ...] = ()

    UNSUPPORTED = {"collisionCount terminatingReplicas": "edgek does not report it"}


@frozen(kw_only=True)
class Deployment(Workload):
    API_VERSION = "apps/v1"
    KIND = "Deployment"
    ON_NODE_LOST = OnNodeLost.REPLACE
    SCALES = REVISIONED = True
    spec: DeploymentSpec = field(factory=DeploymentSpec)
    status: DeploymentStatus = field(factory=DeploymentStatus)

    def identity(self) -> str | None:
        """Only Recreate shares leases between revisions: a rolling update must overlap."""
        recreates = self.spec.strategy is not None and self.spec.strategy.type == "Recreate"
        return super().identity() if recreates else None


def _default(d: Deployment) -> Deployment:
    spec = fill(d.spec, revision_history_limit=10, progress_deadline_seconds=600)
    strategy = fill(spec.strategy or DeploymentStrategy(), type="RollingUpdate")
    if strategy.type == "RollingUpdate":
        rolling = strategy.rolling_update or RollingUpdateDeployment()
        rolling = fill(rolling, max_surge="25%", max_unavailable="25%")
        strategy = evolve(strategy, rolling_update=rolling)
    return evolve(
        d, spec=evolve(spec, strategy=strategy, template=defaults.template(spec.template))
    )


def _validate(found: Findings, d: Deployment) -> None:
    replicated.validate(found, d)
    _strategy(found, d.spec.strategy)
    found.at_least("spec.revisionHistoryLimit", d.spec.revision_history_limit, 0)
    found.at_least("spec.progressDeadlineSeconds", d.spec.progress_deadline_seconds, 0)
    deadline, ready = d.spec.progress_deadline_seconds, d.spec.min_ready_seconds or 0
    if deadline is not None and 0 <= deadline <= ready:
        found.bad(
            "spec.progressDeadlineSeconds",
            f"expected more than minReadySeconds ({ready}), got {deadline}",
        )


def _strategy(found: Findings, strategy: DeploymentStrategy | None) -> None:
    if strategy is None:
        return
    found.one_of("spec.strategy.type", strategy.type, ("RollingUpdate", "Recreate"))
    if strategy.rolling_update is None:
        return
    if strategy.type == "Recreate":
        found.forbidden("spec.strategy.rollingUpdate", "is allowed only with RollingUpdate")
        return
    _rolling_update(found, "spec.strategy.rollingUpdate", strategy.rolling_update)


def _rolling_update(found: Findings, at: str, r: RollingUpdateDeployment) -> None:
    surge = replicated.count_or_percent(found, f"{at}.maxSurge", r.max_surge)
    unavailable = replicated.count_or_percent(found, f"{at}.maxUnavailable", r.max_unavailable)
    if isinstance(r.max_unavailable, str) and unavailable is not None and unavailable > 100:
        found.bad(f"{at}.maxUnavailable", f"expected at most 100%, got {r.max_unavailable}")
    if surge == 0 and unavailable == 0:
        found.bad(f"{at}.maxUnavailable", "cannot be 0 when maxSurge is 0")


def _warnings(doc: Document) -> Iterator[str]:
    """A rolling update runs two servers on one data directory, which can lose data."""
    spec = doc["spec"]
    strategy = spec.get("strategy") or {}
    surge = (strategy.get("rollingUpdate") or {}).get("maxSurge")
    if strategy.get("type") == "Recreate" or surge in (0, "0%") or (spec.get("replicas") or 1) > 1:
        return
    for volume in spec["template"]["spec"].get("volumes") or ():
        claim = volume.get("persistentVolumeClaim")
        if claim and not claim.get("readOnly"):
            yield (
                f"spec.strategy: an update starts the new pod while the old one still writes to "
                f"claim {claim['claimName']}; for a database, set strategy: {{type: Recreate}}"
            )
            return


KIND = Kind(
    Deployment,
    short=("deploy",),
    categories=("all",),
    default=_default,
    validate=_validate,
    validate_update=replicated.validate_update,
    accepts_update=replicated.keeps_selector,
    warnings=_warnings,
    indexes={"selector": selector_pair, "template": template_labels},
)
