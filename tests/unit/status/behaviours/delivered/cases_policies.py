"""Quotas, budgets, policies, users, bindings, images and namespaces."""

import json

from edgek.api.core import Namespace
from edgek.api.kinds.image import object_name
from edgek.api.kinds.rbac import ClusterRole, Role
from edgek.api.machinery import times
from edgek.status.printers.ages import DAY, HOUR
from tests.support.benches.controllerkit import START, deployment_yaml
from tests.support.objects.jobkit import cron_doc
from tests.support.objects.quotakit import quota
from tests.support.objects.storagekit import manifest, report
from tests.unit.status.behaviours.delivered.case import WARNING, Case, applied, later, steps

RBAC = "rbac.authorization.k8s.io"
WEB = {"matchLabels": {"app": "web"}}
IMAGE = object_name("localhost/web:1", "amd64")
IMAGE_ID = "a" * 64


def pods_at_most(count):
    return json.dumps(quota({"pods": count}))


def budget(least, name="web"):
    spec = {"minAvailable": least, "selector": WEB}
    return manifest("PodDisruptionBudget", name, "policy/v1", spec=spec)


def policy(selector=WEB, name="web", kind=None, **spec):
    targets = {"selector": selector} | ({"kind": kind} if kind else {})
    spec = {"targets": targets, **(spec or {"onPartition": "stop"})}
    return manifest("WorkloadPolicy", name, "edgek.dev/v1", spec=spec)


def user(valid_s):
    spec = {"keyFingerprint": f"sha256:{'0' * 64}", "expires": times.epoch_to_wire(START + valid_s)}
    return manifest("User", "web", "edgek.dev/v1", spec=spec)


def binding(kind, role_kind, role, name="web"):
    ref = {"apiGroup": RBAC, "kind": role_kind, "name": role}
    subjects = [{"kind": "ServiceAccount", "name": "web", "namespace": "default"}]
    return manifest(kind, name, f"{RBAC}/v1", roleRef=ref, subjects=subjects)


def missing_role(kind, cls, namespace):
    role = manifest(cls.KIND, "reader", f"{RBAC}/v1", rules=[])
    return Case(
        kind=kind, field="`roleRef`",
        when="The role does not exist, and is not one of Kubernetes' own.",
        healthy=applied(
            role, binding(kind, cls.KIND, "reader"), binding(kind, "ClusterRole", "view", "b"),
            binding(kind, "ClusterRole", "system:auth-delegator", "c"),
            binding("RoleBinding", "Role", "extension-apiserver-authentication-reader", "d"),
            wait_s=60,
        ),
        broken=lambda c: c.delete(cls, "reader", namespace), mended=applied(role),
        words=f"its {cls.KIND} reader does not exist", remedy=f"edgek delete {kind.lower()}/web",
    )  # fmt: skip


def image(cluster):
    spec = {"name": "localhost/web:1", "architecture": "amd64", "id": IMAGE_ID}
    cluster.apply(manifest("Image", IMAGE, "edgek.dev/v1", spec=spec))
    report(cluster, "n2", imageStore={"images": [{"id": IMAGE_ID}]})
    cluster.advance(60)


def restoring(text):
    marks = {"edgek.dev/restoring": text}
    return applied(manifest("Namespace", "kube-system", meta={"annotations": marks}))


def moving(text):
    return applied(manifest("Namespace", "web", meta={"annotations": {"edgek.dev/moving": text}}))


def held_namespace(cluster):
    meta = {"namespace": "web", "finalizers": ["example.com/keep"]}
    cluster.apply(manifest("Namespace", "web"), manifest("ConfigMap", "kept", meta=meta))
    cluster.settle()


NO_EFFECT = "They select no pod and no workload that the policy can act on."
NO_HOST = "No reachable host has the image."
CASES = (
    Case(
        kind="ResourceQuota", name="q", field="`hard`", when="More is in use than it allows.",
        healthy=applied(deployment_yaml(), pods_at_most(3)), broken=applied(pods_at_most(2)),
        mended=applied(pods_at_most(3)), words="exceeded", remedy="edgek edit resourcequota/q",
    ),
    Case(
        kind="PodDisruptionBudget", field="`minAvailable`", state=WARNING,
        when="It needs more pods than their workloads ask for, so a drain would never end.",
        healthy=applied(deployment_yaml(replicas=1), budget(1), wait_s=60),
        broken=applied(budget(2)), mended=applied(deployment_yaml(replicas=0)),
        words="it needs 2 of 1 pod", remedy="edgek edit poddisruptionbudget/web",
    ),
    Case(
        kind="PodDisruptionBudget", field="`selector`", state=WARNING,
        when="Another budget selects the same pods, so none can be evicted.",
        healthy=applied(deployment_yaml(), budget(1), wait_s=60), broken=applied(budget(2, "all")),
        words="the budget all selects its pods too", remedy="edgek delete",
    ),
    Case(
        kind="WorkloadPolicy", field="`targets`", state=WARNING, when=NO_EFFECT,
        healthy=applied(deployment_yaml(replicas=0), policy(), wait_s=60),
        broken=applied(policy({"matchLabels": {"app": "wbe"}})), mended=applied(policy()),
        words="it selects no workload or pod", remedy="edgek edit workloadpolicy/web",
    ),
    Case(
        kind="WorkloadPolicy", field="`targets`", state=WARNING, when=NO_EFFECT,
        healthy=applied(
            deployment_yaml(), policy(kind="Deployment"), json.dumps(cron_doc()),
            policy({"matchExpressions": [{"key": "app", "operator": "DoesNotExist"}]}, "jobs"),
            wait_s=60,
        ),
        broken=applied(policy(update={"order": "NewestFirst"})), words="it selects no StatefulSet",
    ),
    Case(
        kind="WorkloadPolicy", field="`lostAfter`, `onPartition`, `update`", state=WARNING,
        when="An older policy says otherwise for all of its pods.",
        healthy=steps(
            applied(deployment_yaml(), policy({}, "old"), wait_s=1), applied(policy(), wait_s=60)
        ),
        broken=applied(policy({}, "old", onPartition="run")), mended=applied(policy({}, "old")),
        words="the older policy old decides onPartition", remedy="workloadpolicy/old",
    ),
    Case(
        kind="User", field="`expires`", state=WARNING, when="Fewer than 14 days are left.",
        healthy=applied(user(15 * DAY)), broken=later(DAY + 1), mended=applied(user(365 * DAY)),
        words="expires at 2027-01-30", remedy='{"spec": {"expires": "2028-01-30',
    ),
    Case(
        kind="User", field="`expires`", when="It has expired.",
        healthy=applied(user(15 * DAY)), broken=later(15 * DAY), mended=applied(user(365 * DAY)),
        words="expired at 2027-01-30", remedy="edgek user revoke web",
    ),
    Case(
        kind="User", field="`expires`", state=WARNING,
        when="It has expired, but was made for 14 days or less.",
        healthy=applied(), broken=steps(applied(user(8 * HOUR)), later(30 * DAY)),
        words="expired at 2027-01-15",
    ),
    missing_role("RoleBinding", Role, "default"),
    missing_role("ClusterRoleBinding", ClusterRole, ""),
    Case(
        kind="Image", name=IMAGE, field="`id`", when=NO_HOST, healthy=image,
        broken=lambda c: report(c, "n2", imageStore={}), mended=image,
        words="no host has localhost/web:1", remedy="edgek image rm",
    ),
    Case(
        kind="Image", name=IMAGE, field="`id`", when=NO_HOST, healthy=image,
        broken=lambda c: c.away("n2"), words="only on hosts that are unreachable", causes=("Node",),
    ),
    Case(
        kind="Namespace", field="`edgek.dev/moving`",
        when="`edgek adopt` has stopped its project, and has not finished.",
        healthy=moving(""), broken=moving("n1 --undo web"), mended=moving(""),
        words="a move between Docker and edgek", remedy="sudo edgek adopt --undo web",
    ),
    Case(
        kind="Namespace", name="kube-system", field="`edgek.dev/restoring`",
        when="`edgek restore --kit` has begun, and has not finished.",
        healthy=restoring(""), broken=restoring("n1 --kit /root/kit.txt"), mended=restoring(""),
        words="recovery kit has not finished", remedy="sudo edgek restore --kit /root/kit.txt",
    ),
    Case(
        kind="Namespace", field="its deletion",
        when="Something in it is left after 10 minutes. This holds for every kind that is deleted.",
        healthy=held_namespace, words="being deleted",
        broken=steps(lambda c: c.delete(Namespace, "web", ""), applied(wait_s=700)),
    ),
)  # fmt: skip
