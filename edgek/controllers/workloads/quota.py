"""Reports in each ResourceQuota's status what its namespace uses."""

from __future__ import annotations

from edgek.api.core import Node
from edgek.api.kinds.resourcequota import ResourceQuota, ResourceQuotaStatus
from edgek.api.kinds.storageclass import StorageClass
from edgek.api.meta import ObjectKey
from edgek.api.priority import PriorityClass
from edgek.api.quantity import Resources
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.admission.steps import quota as quotas
from edgek.controllers.admission.steps.amounts import canonical
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result, in_namespace
from edgek.controllers.runtime.writes import put_status


def excess(quota: ResourceQuota, used: Resources) -> str:
    """Say by how much the quota is exceeded, or return ""."""
    over = quotas.exceeded(quota, used)
    figures = f"used: {quotas.listed(used, over)}, limited: {quotas.listed(quota.spec.hard, over)}"
    return f"the quota is exceeded, {figures}" if over else ""


def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
    quota = snapshot.get(ResourceQuota, key.namespace, key.name)
    if quota is None:
        return DONE
    hard = {name: canonical(amount) for name, amount in quota.spec.hard.items()}
    status = ResourceQuotaStatus(hard=hard, used=quotas.used(quota, snapshot))
    writes, problem = put_status(quota, status), excess(quota, status.used)
    notices = (Notice(quota, "Warning", "QuotaExceeded", problem),) if writes and problem else ()
    return Result(writes, notices)


_WATCHED = (*(kind.cls for kind in quotas.COUNTED), Node, PriorityClass, StorageClass)
_WATCHES = dict.fromkeys(_WATCHED, in_namespace(ResourceQuota))
CONTROLLER = Controller("resourcequota", reconcile, _WATCHES)
