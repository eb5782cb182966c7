"""The defaults of a pod's spec, in a Pod or in a template.

Source: k8s.io/kubernetes/pkg/apis/core/v1/defaults.go.
"""

from __future__ import annotations

from attrs import evolve

from edgek.api.container import (
    Capabilities,
    Container,
    ContainerPort,
    EnvVar,
    EnvVarSource,
    Lifecycle,
    LifecycleHandler,
    PodSecurityContext,
    Probe,
    SecurityContext,
    VolumeMount,
)
from edgek.api.kind import fill
from edgek.api.podspec.spec import (
    DEFAULT_ACCOUNT,
    PodDNSConfig,
    PodSpec,
    PodTemplateSpec,
    map_containers,
)
from edgek.api.podspec.validation_security import capability
from edgek.api.volume import DownwardAPIVolumeFile, EmptyDirVolumeSource, Volume, VolumeProjection

FILE_MODE = 0o644  # of projected configMap and secret files
TOKEN_LIFETIME_S = 3600
SCHEDULER = "default-scheduler"


def pod_spec(spec: PodSpec) -> PodSpec:
    """Defaults of a pod's or a template's spec."""
    if spec.host_network:
        spec = map_containers(spec, _with_host_ports)
    account = spec.service_account_name or spec.service_account
    grace_s = spec.termination_grace_period_seconds
    return evolve(
        spec,
        restart_policy=spec.restart_policy or "Always",
        dns_policy=spec.dns_policy or "ClusterFirst",
        termination_grace_period_seconds=30 if grace_s is None else grace_s,
        scheduler_name=spec.scheduler_name or SCHEDULER,
        security_context=_unless_empty(spec.security_context, PodSecurityContext()),
        share_process_namespace=spec.share_process_namespace or None,
        host_pid=spec.host_pid or None,
        # In Kubernetes unset means true. Storing false shows what edgek really does.
        enable_service_links=bool(spec.enable_service_links),
        # 2026.12.0 dropped "default", so keeping it would replace the pods of a manifest
        # that has not changed.
        service_account_name=None if account in (None, "", DEFAULT_ACCOUNT) else account,
        service_account=None,
        host_network=spec.host_network or None,
        node_name=spec.node_name or None,
        set_hostname_as_fqdn=spec.set_hostname_as_fqdn or None,
        dns_config=_unless_empty(spec.dns_config, PodDNSConfig()),
        containers=tuple(_container(c) for c in spec.containers),
        init_containers=tuple(_container(c) for c in spec.init_containers),
        ephemeral_containers=tuple(_container(c) for c in spec.ephemeral_containers),
        volumes=tuple(_volume(v) for v in spec.volumes),
    )


def template(value: PodTemplateSpec) -> PodTemplateSpec:
    return evolve(value, spec=pod_spec(value.spec))


def pull_policy(image: str | None) -> str:
    """Always for `:latest` or no tag at all, else IfNotPresent. A digest never changes."""
    if image is None or "@" in image:
        return "IfNotPresent"
    _, colon, tag = image.rpartition("/")[2].partition(":")
    return "Always" if not colon or tag == "latest" else "IfNotPresent"


def _unless_empty[T](value: T | None, empty: T) -> T | None:
    """Returns None for an empty value, such as `kubectl get -o yaml` writes.

    The template then stays equal to one without the field, and no pods are replaced."""
    return None if value == empty else value


def _with_host_ports[C: Container](c: C) -> C:
    """With hostNetwork, every container port is also a host port."""
    ports = tuple(evolve(p, host_port=p.host_port or p.container_port) for p in c.ports)
    return evolve(c, ports=ports)


def _container[C: Container](c: C) -> C:
    return evolve(
        c,
        image_pull_policy=c.image_pull_policy or pull_policy(c.image),
        termination_message_path=c.termination_message_path or "/dev/termination-log",
        termination_message_policy=c.termination_message_policy or "File",
        ports=tuple(_container_port(p) for p in c.ports),
        env=tuple(_env(e) for e in c.env),
        volume_mounts=tuple(_mount(m) for m in c.volume_mounts),
        liveness_probe=_probe(c.liveness_probe),
        readiness_probe=_probe(c.readiness_probe),
        startup_probe=_probe(c.startup_probe),
        lifecycle=_lifecycle(c.lifecycle),
        security_context=_security_context(c.security_context),
    )


def _security_context(value: SecurityContext | None) -> SecurityContext | None:
    """Capabilities are stored in one spelling, which is all that Pod Security has to know."""
    if value is None or value.capabilities is None:
        return _unless_empty(value, SecurityContext())
    add, drop = value.capabilities.add, value.capabilities.drop
    usual = Capabilities(add=tuple(map(capability, add)), drop=tuple(map(capability, drop)))
    return evolve(value, capabilities=usual)


def _container_port(port: ContainerPort) -> ContainerPort:
    host_port, host_ip = port.host_port or None, port.host_ip or None
    return evolve(port, host_port=host_port, host_ip=host_ip, protocol=port.protocol or "TCP")


def _mount(m: VolumeMount) -> VolumeMount:
    return evolve(
        m,
        sub_path=m.sub_path or None,
        sub_path_expr=m.sub_path_expr or None,
        mount_propagation=_unless_empty(m.mount_propagation, "None"),
    )


def _env(env: EnvVar) -> EnvVar:
    return env if env.value_from is None else evolve(env, value_from=_field_ref(env.value_from))


def _field_ref[F: (EnvVarSource, DownwardAPIVolumeFile)](source: F) -> F:
    ref = source.field_ref
    return source if ref is None else evolve(source, field_ref=fill(ref, api_version="v1"))


def _lifecycle(value: Lifecycle | None) -> Lifecycle | None:
    value = _unless_empty(value, Lifecycle())
    if value is None:
        return None
    return evolve(value, post_start=_http(value.post_start), pre_stop=_http(value.pre_stop))


def _http[H: (Probe, LifecycleHandler)](handler: H | None) -> H | None:
    if handler is None or handler.http_get is None:
        return handler
    return evolve(handler, http_get=fill(handler.http_get, path="/", scheme="HTTP"))


def _probe(probe: Probe | None) -> Probe | None:
    probe = _http(probe)
    if probe is None:
        return None
    if probe.grpc is not None:
        probe = evolve(probe, grpc=fill(probe.grpc, service=""))
    return evolve(  # 0 means unset, as in Kubernetes
        probe,
        timeout_seconds=probe.timeout_seconds or 1,
        period_seconds=probe.period_seconds or 10,
        success_threshold=probe.success_threshold or 1,
        failure_threshold=probe.failure_threshold or 3,
    )


def _volume(v: Volume) -> Volume:
    if v.config_map is not None:
        return evolve(v, config_map=fill(v.config_map, default_mode=FILE_MODE))
    if v.secret is not None:
        return evolve(v, secret=fill(v.secret, default_mode=FILE_MODE))
    if v.host_path is not None:
        return evolve(v, host_path=fill(v.host_path, type=""))
    if v.downward_api is not None:
        own = fill(v.downward_api, default_mode=FILE_MODE)
        return evolve(v, downward_api=evolve(own, items=_own_fields(own.items)))
    if v.projected is not None:
        projected = fill(v.projected, default_mode=FILE_MODE)
        sources = tuple(_projection(p) for p in projected.sources)
        return evolve(v, projected=evolve(projected, sources=sources))
    if v.persistent_volume_claim or v.ephemeral or v.nfs or v.inputs:
        return v
    place = v.empty_dir or EmptyDirVolumeSource()
    return evolve(v, empty_dir=evolve(place, medium=place.medium or None))


def _projection(p: VolumeProjection) -> VolumeProjection:
    if p.service_account_token is not None:
        token = fill(p.service_account_token, expiration_seconds=TOKEN_LIFETIME_S)
        p = evolve(p, service_account_token=token)
    if p.downward_api is None:
        return p
    return evolve(p, downward_api=evolve(p.downward_api, items=_own_fields(p.downward_api.items)))


def _own_fields(items: tuple[DownwardAPIVolumeFile, ...]) -> tuple[DownwardAPIVolumeFile, ...]:
    return tuple(map(_field_ref, items))
