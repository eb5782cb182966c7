"""Finds what an object can do beyond the permissions of a client that is no administrator.

Root in a container is the agent's user on the host, so whoever controls a pod that reaches the host
controls the cluster. Each function yields the field and the reason for everything that it finds.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import chain

from edgek.api.autoscalers import AnyAutoscaler
from edgek.api.claimspec import PersistentVolumeClaimSpec
from edgek.api.container import Container, SeccompProfile
from edgek.api.core import Namespace, Service
from edgek.api.kinds.certificate import Certificate
from edgek.api.kinds.controllerrevision import ControllerRevision, RevisionTemplate
from edgek.api.kinds.issuer import Issuer
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import FOLDER, PersistentVolumeClaim
from edgek.api.kinds.restorepoint import HISTORY, ProjectHistory, RestorePoint, WorkloadVersion
from edgek.api.kinds.service import (
    NETWORKS,
    OWN_ADDRESS,
    held_addresses,
    requested_addresses,
    sharing_key,
)
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.kinds.workloadpolicy import APPLY, RESTORE, WorkloadPolicy
from edgek.api.meta import Object, ObjectKey, StrMap
from edgek.api.pod import Pod, PodSpec, PodTemplateSpec
from edgek.api.podspec import references, sysctls
from edgek.api.podspec.hooks import HOOKS
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.podspec.validation_security import (
    BASELINE_CAPABILITIES,
    DOCKER_CAPABILITIES,
    capability,
)
from edgek.api.registry import KINDS
from edgek.api.selectors import matches
from edgek.api.stored.update_record import merged, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.access import credentials
from edgek.controllers.access.authorizer import Access, Rights, account
from edgek.errors import Forbidden

Powers = Iterator[tuple[str, str]]
_PLAIN_RESOURCES = ("cpu", "memory", "ephemeral-storage")


def refuse(key: ObjectKey, rights: Rights, new: Object | None = None) -> None:
    """Raise Forbidden if the object has powers. `new` stands in for one that does not exist yet."""
    obj = rights.snapshot.find(key) or new
    for path, reason in of_object(obj, rights) if obj is not None else ():
        raise Forbidden(
            f'{KINDS.by_name[key.kind].plural} "{key.name}" is forbidden: only a cluster '
            f"administrator may reach into it, because of {path}: {reason}"
        )


def is_reserved(key: ObjectKey, rights: Rights | None) -> bool:
    """Return whether the object has powers that keep this client from changing it."""
    return bool(why_reserved(key, rights))


def why_reserved(key: ObjectKey, rights: Rights | None) -> str:
    """Return the first field and reason that keep this client from changing the object, or ""."""
    if rights is None or rights.is_administrator:
        return ""
    obj = rights.snapshot.find(key)
    found = of_object(obj, rights) if obj is not None else ()
    return next((f"{path}: {reason}" for path, reason in found), "")


def of_object(obj: Object, rights: Rights) -> Powers:
    namespace, snapshot = obj.key.namespace, rights.snapshot
    if isinstance(obj, RestorePoint | ProjectHistory):
        yield from _of_versions("spec.workloads", obj.spec.workloads, namespace, rights)
        return
    if (pod := _pod_of(obj)) is not None:
        spec = pod.spec
        template = KINDS.of(type(obj)).template.replace("job_template", "jobTemplate")
        at = f"{template}.spec" if template else "spec"
        yield from _under(at, _of_pod(spec, namespace, rights))
        yield from _under(at, _of_volumes(spec, namespace, rights))
        yield from _of_lan(pod.metadata.labels, namespace, snapshot)
    elif namespace:
        yield from _of_secrets("spec", credentials.named_by(obj), namespace, rights)
    if update := update_of(obj):
        for recorded, which in zip(update.templates(), ("last good", "pending"), strict=False):
            for path, reason in _of_template(recorded, namespace, rights):
                yield "spec.template", f"its {which} template has {path}: {reason}"
    if COMPOSE_PROJECT in obj.metadata.labels:
        yield from _of_remembered(obj.key, rights)
    yield from _of_group(obj, snapshot)
    if isinstance(obj, StatefulSet):
        for index, claim in enumerate(obj.spec.volume_claim_templates):
            at = f"spec.volumeClaimTemplates[{index}]"
            stem = f"{claim.metadata.name}-{obj.key.name}-"
            yield from _under(f"{at}.spec", _of_new_claim(claim.spec, snapshot))
            yield from _of_claims(at, namespace, _begins(stem), rights)
        yield from _of_history(obj, rights)
    elif isinstance(obj, Pod):
        yield from _of_hooks(obj, rights)
    elif isinstance(obj, AnyAutoscaler):
        target = snapshot.find(obj.target_key())
        for path, reason in of_object(target, rights) if target is not None else ():
            yield "spec", f"it scales {obj.target_key()}, which has {path}: {reason}"
    elif isinstance(obj, PersistentVolumeClaim):
        yield from _of_claim(obj, rights)
    elif isinstance(obj, VolumeReplica):
        yield from of_folder(obj, snapshot)
    elif isinstance(obj, Service):
        if obj.spec.external_ips:
            yield "spec.externalIPs", "it takes over the traffic to any address"
        if OWN_ADDRESS in obj.metadata.annotations:
            yield f"metadata.annotations[{OWN_ADDRESS}]", "it takes over any address of the LAN"
        yield from _of_sharing(obj, snapshot)
        if obj.metadata.annotations.get(NETWORKS):
            yield f"metadata.annotations[{NETWORKS}]", "it answers for names in other namespaces"
        if obj.key == ObjectKey(Service.KIND, "default", "kubernetes"):
            yield "metadata.name", "pods reach the API through this Service"
        for user, labels, pods in _pods_in(namespace, snapshot) if obj.spec.selector else ():
            if pods.host_network and matches(obj.spec.selector, labels):
                yield "spec.selector", f"it reaches any port of a host through {user.key}"
    elif obj.KIND in ("Ingress", "IngressRoute", "Middleware"):
        from edgek.network.routes import powers  # An agent without routes never needs it.

        yield from powers.of_object(obj, snapshot)
    elif isinstance(obj, Certificate):
        written = _of_input(ObjectKey("Secret", namespace, obj.spec.secret_name), rights)
        yield from (("spec.secretName", reason) for _, reason in written)
    elif isinstance(obj, WorkloadPolicy):
        yield from _of_policy(obj, rights)
    elif isinstance(obj, Issuer) and obj.spec.acme:
        yield "spec.acme", "it makes the agent connect to any address"
    elif isinstance(obj, Issuer):  # A change makes it issue its certificates again.
        yield from (("spec", reason) for reason in credentials.filled_by(obj, snapshot))
    elif obj.KIND in ("ConfigMap", "Secret"):
        yield from _of_input(obj.key, rights)


def of_folder(obj: Object | None, snapshot: Snapshot) -> Powers:
    """A claim on a folder has powers wherever its data is, and so has all that protects it.

    Restore points and replicas are of a whole namespace, so that is every policy and replica there.
    Unlike other powers, these also keep a client from deleting the object."""
    if isinstance(obj, PersistentVolumeClaim) and obj.folder():
        yield f"metadata.annotations[{FOLDER}]", f"it holds the files of {obj.folder()} on a host"
    elif isinstance(obj, WorkloadPolicy | VolumeReplica):
        for folder in _folders_in(obj.key.namespace, snapshot):
            yield "metadata.namespace", f"it decides how the files of {folder} are protected"
    elif isinstance(obj, Namespace):
        for folder in _folders_in(obj.key.name, snapshot):
            yield "metadata.name", f"it holds the files of {folder} on a host"


def _folders_in(namespace: str, snapshot: Snapshot) -> Iterator[str]:
    return filter(None, (c.folder() for c in snapshot.list(PersistentVolumeClaim, namespace)))


def _of_group(obj: Object, snapshot: Snapshot) -> Powers:
    """A failed update of any member of a project or a group rewinds the folders of all."""
    if not (isinstance(obj, Workload) and obj.REVISIONED):
        return
    labels = obj.template().metadata.labels
    groups = (p for p in snapshot.list(WorkloadPolicy, obj.key.namespace) if p.spec.together)
    if COMPOSE_PROJECT in obj.metadata.labels or any(p.selects(obj.KIND, labels) for p in groups):
        for folder in _folders_in(obj.key.namespace, snapshot):
            yield "metadata.labels", f"its update can rewind the files of {folder}"


def of_account(namespace: str, name: str, rights: Rights) -> str:
    """Why the client may not act as the ServiceAccount, or ""."""
    lacking = rights.lacks_of(account(namespace, name))
    return f"the ServiceAccount {name} may {lacking}, and you may not" if lacking else ""


def _of_policy(policy: WorkloadPolicy, rights: Rights) -> Powers:
    """Whatever a policy sets, it has the powers of the workloads that it decides about."""
    spec = policy.spec
    if spec.lan:
        yield "spec.lan", "it puts a pod on the LAN, past every firewall"
    yield from of_folder(policy, rights.snapshot)
    for workload in _governed_by(policy, rights.snapshot):
        for path, reason in of_object(workload, rights):
            yield "spec.targets", f"it applies to {workload.key}, which has {path}: {reason}"
        change = Access.to("patch", workload.key)
        is_updated = isinstance(workload, Workload) and workload.REVISIONED
        if (spec.images or spec.together) and is_updated and not rights.allows(change):
            yield "spec.targets", f"it applies to {workload.key}, and you may not {change}"
    any_claim = ObjectKey(PersistentVolumeClaim.KIND, policy.key.namespace, "")
    files = Access.to("update", any_claim, "files")
    for at, restores in (
        ("spec.rollback.data", spec.rollback and spec.rollback.data == RESTORE),
        ("spec.images.follow", spec.images and spec.images.follow == APPLY),
        ("spec.together", spec.together),
        ("spec.restorePoints", spec.restore_points),
    ):
        if restores and not rights.allows(files):
            yield at, f"it replaces the data of claims, and you may not {files}"


def _governed_by(policy: WorkloadPolicy, snapshot: Snapshot) -> Iterator[Object]:
    """Yield the workloads and bare pods that a policy selects.

    `keepSnapshots` limits a whole project's restore points, whatever the policy selects."""
    namespace, rollback = policy.key.namespace, policy.spec.rollback
    limits_points = rollback and rollback.keep_snapshots and snapshot.has(ProjectHistory, namespace)
    for obj, labels, _ in _pods_in(namespace, snapshot):
        is_selected = policy.selects(obj.KIND, labels)
        if obj.metadata.controller_ref() is None and (is_selected or limits_points):
            yield obj


def _of_sharing(service: Service, snapshot: Snapshot) -> Powers:
    """Without a sharing key, a Service never gets the address of another namespace."""
    for ip in (
        (*requested_addresses(service), *held_addresses(service)) if sharing_key(service) else ()
    ):
        users = snapshot.indexed(Service, "external", ip) or snapshot.indexed(
            Service, "requested", ip
        )
        if any(user.key.namespace != service.key.namespace for user in users):
            yield "metadata.annotations", f"it shares the address {ip} with another namespace"


def _pod_of(obj: Object) -> Pod | PodTemplateSpec | None:
    return obj if isinstance(obj, Pod) else KINDS.of(type(obj)).pod_template(obj)


def _of_lan(labels: StrMap, namespace: str, snapshot: Snapshot) -> Powers:
    for policy in snapshot.list(WorkloadPolicy, namespace):
        if policy.gives_lan(labels):
            yield "metadata.labels", f"{policy.key} puts a pod with these labels on the LAN"


def _under(at: str, powers: Powers) -> Powers:
    return ((f"{at}.{path}", reason) for path, reason in powers)


def _begins(stem: str) -> Callable[[str], bool]:
    return lambda name: name.startswith(stem)


def _ends(stem: str) -> Callable[[str], bool]:
    return lambda name: name.endswith(stem)


# --- Pods --------------------------------------------------------------------------------------


def _of_pod(spec: PodSpec, namespace: str, rights: Rights) -> Powers:
    if spec.host_network:
        yield "hostNetwork", "it gives access to the host's network"
    if spec.host_pid:
        yield "hostPID", "it gives access to the processes of the host and of other pods"
    if spec.runtime_class_name:
        yield "runtimeClassName", "another runtime may give access to the host's devices"
    if (spec.priority_class_name or "").startswith("system-"):
        yield "priorityClassName", "it lets the pod displace every other pod"
    if names := sysctls.unsafe(spec.security_context):
        yield "securityContext.sysctls", f"Kubernetes counts {names} as unsafe"
    if spec.security_context is not None:
        yield from _of_seccomp(spec.security_context.seccomp_profile)
    for field, containers in (
        ("initContainers", spec.init_containers),
        ("containers", spec.containers),
        ("ephemeralContainers", spec.ephemeral_containers),
    ):
        for index, container in enumerate(containers):
            yield from _under(f"{field}[{index}]", _of_container(container))
    for index, volume in enumerate(spec.volumes):
        if volume.host_path is not None:
            yield f"volumes[{index}].hostPath", "it gives access to the host's files"
        if volume.nfs is not None:
            yield f"volumes[{index}].nfs", "it gives access to the host's shares"
    used = [name for kind, name in _inputs(spec) if kind == "Secret"]
    used += (ref.name for ref in spec.image_pull_secrets)
    keys = (ObjectKey("Secret", namespace, name) for name in used if name)
    yield from _of_secrets("containers", keys, namespace, rights)
    has_token = spec.automount_service_account_token is not False or spec.projected_tokens
    if has_token and (reason := of_account(namespace, spec.account_name, rights)):
        yield "serviceAccountName", reason


def _of_hooks(pod: Pod, rights: Rights) -> Powers:
    """Yield the annotation with a pod's hook commands, unless the client may exec into the pod.

    Unlike `lifecycle`, it can be changed while the pod runs. The agent enforces `runAsNonRoot`."""
    execute = Access.to("create", pod.key, "exec")
    if HOOKS in pod.metadata.annotations and not rights.allows(execute):
        yield f"metadata.annotations[{HOOKS}]", f"it runs commands, and you may not {execute}"


def _of_container(container: Container) -> Powers:
    if (context := container.security_context) is not None:
        if context.privileged:
            yield "securityContext.privileged", "it gives access to the host"
        added = map(capability, context.capabilities.add if context.capabilities else ())
        if extra := ", ".join(sorted(set(added) - BASELINE_CAPABILITIES - DOCKER_CAPABILITIES)):
            yield "securityContext.capabilities.add", f"{extra} weakens the container's isolation"
        yield from _of_seccomp(context.seccomp_profile)
    for index, mount in enumerate(container.volume_mounts):
        if mount.follows_host:
            yield f"volumeMounts[{index}].mountPropagation", "it gives access to the host's mounts"
    for index, port in enumerate(container.ports):
        if port.host_port:
            yield f"ports[{index}].hostPort", "it takes over a port of the host"
    for name in {**container.resources.requests, **container.resources.limits}:
        if name not in _PLAIN_RESOURCES:
            yield "resources", f"{name} is a device of the host"
    hooks = container.lifecycle
    for field, action in (
        ("livenessProbe", container.liveness_probe),
        ("readinessProbe", container.readiness_probe),
        ("startupProbe", container.startup_probe),
        ("lifecycle.postStart", hooks and hooks.post_start),
        ("lifecycle.preStop", hooks and hooks.pre_stop),
    ):
        for wire, name in (("httpGet", "http_get"), ("tcpSocket", "tcp_socket")):
            if getattr(getattr(action, name, None), "host", None):
                yield f"{field}.{wire}.host", "it makes the agent connect to any address"


def _of_seccomp(profile: SeccompProfile | None) -> Powers:
    if profile is not None and profile.type != "RuntimeDefault":
        yield "securityContext.seccompProfile", f"{profile.type} weakens the container's isolation"


def _of_template(old: PodTemplateSpec | RevisionTemplate, namespace: str, rights: Rights) -> Powers:
    yield from _of_pod(old.spec, namespace, rights)
    yield from _of_volumes(old.spec, namespace, rights)
    yield from _of_lan(old.metadata.labels, namespace, rights.snapshot)


def _of_versions(
    at: str, versions: Iterable[WorkloadVersion], namespace: str, rights: Rights
) -> Powers:
    """Yield the powers of the templates that a restore point or a project's history keeps."""
    for version in versions:
        update = merged(version.records)
        for template in (version.template, *(update.templates() if update else ())):
            for path, reason in _of_template(template, namespace, rights):
                yield at, f"the saved template of {version.name} has {path}: {reason}"


def _of_remembered(key: ObjectKey, rights: Rights) -> Powers:
    """Yield the powers of the template that a new Compose service takes up from the history."""
    if history := rights.snapshot.get(ProjectHistory, key.namespace, HISTORY):
        own = (entry for entry in history.spec.workloads if entry.key_in(key.namespace) == key)
        yield from _of_versions("metadata.name", own, key.namespace, rights)


def _of_history(sts: StatefulSet, rights: Rights) -> Powers:
    """A StatefulSet adopts the revisions that it selects, and also creates pods from old ones."""
    namespace = sts.key.namespace
    for revision in rights.snapshot.list(ControllerRevision, namespace, sts.selector()):
        for path, reason in _of_template(revision.data.spec.template, namespace, rights):
            yield "spec.selector", f"it selects {revision.key}, which has {path}: {reason}"


def _of_input(key: ObjectKey, rights: Rights) -> Powers:
    """A ConfigMap, Secret or claim can hold the script of a pod that has powers."""
    for obj, labels, spec in _pods_in(key.namespace, rights.snapshot):
        if (key.kind, key.name) in _inputs(spec) or _is_made_for(key, obj):
            found = _of_pod(spec, key.namespace, rights)
            found = chain(found, _of_lan(labels, key.namespace, rights.snapshot))
            if key.kind != PersistentVolumeClaim.KIND:  # A claim would lead back to itself.
                found = chain(found, _of_volumes(spec, key.namespace, rights))
                found = chain(found, _of_group(obj, rights.snapshot))
            else:
                used = {name for kind, name in _inputs(spec) if kind == key.kind}
                static = _of_reserved("volumes", key.namespace, used.__contains__, rights.snapshot)
                found = chain(found, static)
            for path, reason in found:
                yield "metadata.name", f"{obj.key} uses it and has {path}: {reason}"


def _of_secrets(at: str, keys: Iterable[ObjectKey], namespace: str, rights: Rights) -> Powers:
    """Only a Gateway names Secrets of another namespace, and it needs a ReferenceGrant for them."""
    for key in keys:
        reason = credentials.reason(key.namespace, key.name, rights.snapshot)
        if reason := rights.withheld(Access.to("get", key)) if key[1] == namespace else reason:
            yield at, f"it names the Secret {key.name}, and {reason}"


def _is_made_for(key: ObjectKey, obj: Object) -> bool:
    """Whether the key names a claim from one of the object's claim templates."""
    if key.kind != PersistentVolumeClaim.KIND:
        return False
    if isinstance(obj, StatefulSet):
        stem, _, ordinal = key.name.rpartition("-")
        stems = (f"{t.metadata.name}-{obj.key.name}" for t in obj.spec.volume_claim_templates)
        return ordinal.isdigit() and stem in stems
    return isinstance(obj, Pod) and key.name in obj.claim_names()


def _pods_in(namespace: str, snapshot: Snapshot) -> Iterator[tuple[Object, StrMap, PodSpec]]:
    """Each pod and workload, with the labels and the spec of its pods."""
    for kind in KINDS.kinds:
        for obj in snapshot.list(kind.cls, namespace) if kind.template or kind.cls is Pod else ():
            if pod := obj if isinstance(obj, Pod) else kind.pod_template(obj):
                yield obj, pod.metadata.labels, pod.spec
            for template in update.templates() if (update := update_of(obj)) else ():
                yield obj, template.metadata.labels, template.spec


def _inputs(spec: PodSpec) -> Iterator[tuple[str, str]]:
    for volume in spec.volumes:
        if volume.persistent_volume_claim is not None:
            yield PersistentVolumeClaim.KIND, volume.persistent_volume_claim.claim_name
    if spec.results is not None:
        yield PersistentVolumeClaim.KIND, spec.results.claim_name
    yield from ((ref.kind, ref.name) for ref in references.of_pod(spec))


# --- Volumes -----------------------------------------------------------------------------------


def _of_volumes(spec: PodSpec, namespace: str, rights: Rights) -> Powers:
    snapshot = rights.snapshot
    for index, volume in enumerate(spec.volumes):
        at = f"volumes[{index}]"
        if (source := volume.persistent_volume_claim) is not None:
            at = f"{at}.persistentVolumeClaim"
            yield from _of_claims(at, namespace, source.claim_name.__eq__, rights)
        if volume.ephemeral is not None:
            at = f"{at}.ephemeral.volumeClaimTemplate"
            claim = volume.ephemeral.volume_claim_template
            yield from _under(f"{at}.spec", _of_new_claim(claim.spec, snapshot))
            yield from _of_reserved(at, namespace, _ends(f"-{volume.name}"), snapshot)
    if spec.results is not None:
        at, name = "results.claimName", spec.results.claim_name
        yield from _of_claims(at, namespace, name.__eq__, rights)
        key = ObjectKey(PersistentVolumeClaim.KIND, namespace, name)
        if snapshot.find(key) is None:
            for _, reason in _of_new_claim(PersistentVolumeClaimSpec(), snapshot):
                yield at, reason
            if not rights.allows(create := Access.to("create", key)):
                yield at, f"it creates the claim {name}, and you may not {create}"


def _of_claims(at: str, namespace: str, named: Callable[[str], bool], rights: Rights) -> Powers:
    """The powers of the claims that have such a name, or will have it."""
    snapshot = rights.snapshot
    for claim in snapshot.list(PersistentVolumeClaim, namespace):
        if named(claim.key.name):
            for _, reason in _of_claim(claim, rights):
                yield at, f"claim {claim.key.name}: {reason}"
    yield from _of_reserved(at, namespace, named, snapshot)


def _of_reserved(
    at: str, namespace: str, named: Callable[[str], bool], snapshot: Snapshot
) -> Powers:
    for volume in snapshot.list(PersistentVolume):
        key = volume.claim_key()
        if key and key.namespace == namespace and named(key.name) and not volume.is_provisioned():
            yield at, f"the static volume {volume.key.name} belongs to the claim {key.name}"


def _of_claim(claim: PersistentVolumeClaim, rights: Rights) -> Powers:
    """These also guard the marks that let its copies expire: a dismissal, and INBOX, which is a
    dismissal for good. Neither is a power in itself, as its writer may delete the claim's files."""
    snapshot = rights.snapshot
    yield from of_folder(claim, snapshot)
    yield from _of_input(claim.key, rights)
    yield from _of_reserved("metadata.name", claim.key.namespace, claim.key.name.__eq__, snapshot)
    own = [volume.key.name for volume in claims.volumes_of(claim, snapshot)]
    if not own or claim.spec.volume_name not in (None, "", *own):
        yield from _under("spec", _of_new_claim(claim.spec, snapshot))


def _of_new_claim(spec: PersistentVolumeClaimSpec, snapshot: Snapshot) -> Powers:
    """A claim has no powers only if edgek will provision an empty volume for it."""
    name = claims.class_name(PersistentVolumeClaim(spec=spec), snapshot)
    of_class = claims.storage_class(name, snapshot)
    if spec.volume_name:
        yield "volumeName", "it binds an existing volume"
    elif spec.selector is not None:
        yield "selector", "it binds an existing volume"
    elif of_class is None or not of_class.provisions():
        yield (
            "storageClassName",
            f"the class {name!r} provisions nothing, so it binds a static volume",
        )
    else:
        for volume in snapshot.indexed(PersistentVolume, "claim", ""):
            if volume.spec.storage_class_name == name:
                yield "storageClassName", f"it could bind the existing volume {volume.key.name}"
