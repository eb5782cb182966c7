"""Validates a defaulted pod spec, in a Pod or in a template.

Source: k8s.io/kubernetes/pkg/apis/core/validation.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from fractions import Fraction
from signal import Signals

from edgek.api.container import (
    Container,
    ContainerPort,
    EnvVar,
    EnvVarSource,
    EphemeralContainer,
    ExecAction,
    HTTPGetAction,
    HTTPHeader,
    Probe,
    ResourceRequirements,
)
from edgek.api.machinery import fields
from edgek.api.machinery.rules import (
    Findings,
    absolute_path_problem,
    annotation_map,
    env_name_problem,
    label_problem,
    labels,
    port_name_problem,
    qualified_problem,
    show,
    subdomain_problem,
)
from edgek.api.meta import IntOrString
from edgek.api.podspec import options
from edgek.api.podspec.spec import PodSpec, PodTemplateSpec, Toleration
from edgek.api.podspec.validation_affinity import affinity, spread_constraints
from edgek.api.podspec.validation_fields import own_field, resource_field
from edgek.api.podspec.validation_names import host_address, names
from edgek.api.podspec.validation_security import container_security, pod_security
from edgek.api.podspec.validation_volumes import volume_mounts, volumes
from edgek.api.quantity import Quantity

CONTAINERS_MAX = 64  # of one pod; each is a conmon and a cgroup on a small machine
GRPC_SERVICE_BYTES_MAX = 127  # a name such as shop.v1.Basket
AMOUNT_MAX = 2**63 - 1  # as Kubernetes; what the kernel's limits can say
ONLY_IN_JOBS = "is allowed only in a Job or a CronJob"
PREEMPTION = ("PreemptLowerPriority", "Never")
EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
PROTOCOLS_REFUSED = {"SCTP": "only TCP and UDP are forwarded"}
STOP_SIGNALS = (
    *Signals.__members__,
    *(f"SIGRTMIN+{n}" for n in range(1, 16)),
    *(f"SIGRTMAX-{n}" for n in range(1, 15)),
)
_RESOURCES = ("cpu", "memory", "ephemeral-storage", "pids")
_FIELD_PATHS = (
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
)


def pod_spec(found: Findings, path: str, spec: PodSpec) -> None:
    """All rules of a pod's spec, except whether its restartPolicy suits its owner."""
    if not spec.containers:
        found.missing(f"{path}.containers", "at least one container is required")
    if len(spec.containers) + len(spec.init_containers) > CONTAINERS_MAX:
        found.bad(f"{path}.containers", f"expected at most {CONTAINERS_MAX} containers")
    every = frozenset(c.name for c in (*spec.init_containers, *spec.containers))
    volumes(found, f"{path}.volumes", spec.volumes, every)
    names = frozenset(v.name for v in spec.volumes)
    placed = [
        (f"{path}.{wire}[{n}]", c)
        for wire, group in (
            ("initContainers", spec.init_containers),
            ("containers", spec.containers),
        )
        for n, c in enumerate(group)
    ]
    debuggers = [
        (f"{path}.ephemeralContainers[{n}]", c) for n, c in enumerate(spec.ephemeral_containers)
    ]
    found.unique(((f"{at}.name", c.name) for at, c in (*placed, *debuggers)), "container name")
    for at, debugger in debuggers:
        _container(found, at, debugger, names)
        _ephemeral(found, at, debugger, spec)
    found.unique(
        (
            (f"{at}.ports[{n}].hostPort", (p.host_port, p.protocol, p.host_ip or ""))
            for at, c in placed
            for n, p in enumerate(c.ports)
            if p.host_port
        ),
        "host port",
    )
    for at, c in placed:
        init = at.startswith(f"{path}.init")
        _container(found, at, c, names)
        _restart_policy(found, f"{at}.restartPolicy", c, init=init)
        if init and not c.is_sidecar:
            _init_container(found, at, c)
        else:
            _probes(found, at, c)
            lifecycle(found, f"{at}.lifecycle", c, spec.termination_grace_period_seconds)
    if spec.security_context is not None:
        at = f"{path}.securityContext"
        pod_security(found, at, spec.security_context, host_network=bool(spec.host_network))
    if spec.host_pid and spec.share_process_namespace:
        found.bad(f"{path}.shareProcessNamespace", "cannot be set in a pod with hostPID")
    _policies(found, path, spec)
    _scheduling(found, path, spec)
    if spec.results is not None:
        found.required(f"{path}.results.claimName", spec.results.claim_name, subdomain_problem)
        on_disk = [v.name for v in spec.volumes if v.empty_dir and not v.empty_dir.medium]
        if spec.results.volume not in on_disk:
            problem = "expected the name of one of the pod's emptyDir volumes without a medium"
            found.check(f"{path}.results.volume", problem, spec.results.volume)


def pod_template(
    found: Findings, path: str, template: PodTemplateSpec, restart: Iterable[str] = ("Always",)
) -> None:
    """A template of a controller whose pods must have one of these restart policies."""
    labels(found, f"{path}.metadata.labels", template.metadata.labels)
    annotation_map(found, f"{path}.metadata.annotations", template.metadata.annotations)
    marks = template.metadata.annotations
    options.validate(found, f"{path}.metadata.annotations", marks, template.spec)
    if template.spec.restart_policy in ("Always", "OnFailure", "Never"):
        found.one_of(f"{path}.spec.restartPolicy", template.spec.restart_policy, restart)
    if template.spec.ephemeral_containers:
        found.forbidden(f"{path}.spec.ephemeralContainers", "can be added only to a running pod")
    if template.spec.active_deadline_seconds is not None and tuple(restart) == ("Always",):
        found.forbidden(
            f"{path}.spec.activeDeadlineSeconds",
            "is not allowed here, because the workload would replace each pod that ends",
        )
    for n, volume in enumerate(template.spec.volumes):
        if volume.inputs is not None and tuple(restart) == ("Always",):
            hint = "put the files into the image, a ConfigMap or a claim"
            found.forbidden(f"{path}.spec.volumes[{n}].inputs", ONLY_IN_JOBS, hint)
    if template.spec.results is not None and tuple(restart) == ("Always",):
        found.forbidden(f"{path}.spec.results", ONLY_IN_JOBS, "mount the claim instead")
    elif template.spec.results is not None and template.spec.results.folder is not None:
        found.forbidden(f"{path}.spec.results.folder", "is chosen by the Job", "remove it")
    pod_spec(found, f"{path}.spec", template.spec)


def _policies(found: Findings, path: str, spec: PodSpec) -> None:
    found.one_of(f"{path}.restartPolicy", spec.restart_policy, ("Always", "OnFailure", "Never"))
    names(found, path, spec)
    for n, ref in enumerate(spec.image_pull_secrets):
        found.valid(f"{path}.imagePullSecrets[{n}].name", ref.name, subdomain_problem)
    found.at_least(
        f"{path}.terminationGracePeriodSeconds", spec.termination_grace_period_seconds, 0
    )
    found.at_least(f"{path}.activeDeadlineSeconds", spec.active_deadline_seconds, 1)
    found.valid(f"{path}.serviceAccountName", spec.service_account_name or None, subdomain_problem)


# --- scheduling -------------------------------------------------------------------------------


def _scheduling(found: Findings, path: str, spec: PodSpec) -> None:
    labels(found, f"{path}.nodeSelector", spec.node_selector)
    found.valid(f"{path}.nodeName", spec.node_name, subdomain_problem)
    found.valid(f"{path}.runtimeClassName", spec.runtime_class_name or None, subdomain_problem)
    found.one_of(f"{path}.schedulerName", spec.scheduler_name, ("default-scheduler",))
    found.valid(f"{path}.priorityClassName", spec.priority_class_name or None, subdomain_problem)
    found.one_of(f"{path}.preemptionPolicy", spec.preemption_policy, PREEMPTION)
    if spec.affinity is not None:
        affinity(found, f"{path}.affinity", spec.affinity)
    spread_constraints(found, f"{path}.topologySpreadConstraints", spec.topology_spread_constraints)
    for n, toleration in enumerate(spec.tolerations):
        _toleration(found, f"{path}.tolerations[{n}]", toleration)


def _toleration(found: Findings, at: str, t: Toleration) -> None:
    found.one_of(f"{at}.operator", t.operator or None, ("Exists", "Equal"))
    found.one_of(f"{at}.effect", t.effect or None, EFFECTS)
    if t.key:
        found.valid(f"{at}.key", t.key, qualified_problem)
    elif t.operator != "Exists":
        found.bad(
            f"{at}.operator",
            "expected Exists when no key is given, got " + show(t.operator or "Equal"),
        )
    if t.operator == "Exists" and t.value:
        found.forbidden(f"{at}.value", "must be empty with operator Exists")
    if t.toleration_seconds is not None and t.effect != "NoExecute":
        found.forbidden(f"{at}.tolerationSeconds", "is allowed only with effect NoExecute")


# --- containers -------------------------------------------------------------------------------


def _container(found: Findings, at: str, c: Container, volume_names: frozenset[str]) -> None:
    found.valid(f"{at}.name", c.name, label_problem)
    _image(found, f"{at}.image", c.image)
    found.one_of(f"{at}.imagePullPolicy", c.image_pull_policy, ("Always", "IfNotPresent", "Never"))
    found.one_of(
        f"{at}.terminationMessagePolicy",
        c.termination_message_policy,
        ("File", "FallbackToLogsOnError"),
    )
    message_path = c.termination_message_path or None
    found.valid(f"{at}.terminationMessagePath", message_path, absolute_path_problem)
    for wire, text in (("command", c.command), ("args", c.args)):
        for n, word in enumerate(text):
            found.no_nul(f"{at}.{wire}[{n}]", word)
    container_ports(found, f"{at}.ports", c.ports)
    _environment(found, at, c)
    resources(found, f"{at}.resources", c.resources)
    volume_mounts(found, f"{at}.volumeMounts", c.volume_mounts, volume_names)
    if c.security_context is not None:
        container_security(found, f"{at}.securityContext", c.security_context)


def _ephemeral(found: Findings, at: str, c: EphemeralContainer, spec: PodSpec) -> None:
    """It joins a running pod, so it can have no ports, resources, probes or hooks."""
    refused = [wire for wire, probe in _each_probe(c) if probe is not None]
    refused += [wire for wire, value in (("lifecycle", c.lifecycle), ("ports", c.ports)) if value]
    refused += ["resources"] if c.resources != ResourceRequirements() else []
    refused += ["restartPolicy"] if c.restart_policy is not None else []
    for wire in refused:
        found.forbidden(f"{at}.{wire}", "cannot be set for an ephemeral container")
    names = [other.name for other in spec.containers]
    if c.target_container_name and c.target_container_name not in names:
        message = f"the pod has no container named {show(c.target_container_name)}"
        hint = fields.did_you_mean(c.target_container_name, names)
        found.bad(f"{at}.targetContainerName", message, hint)


def _restart_policy(found: Findings, at: str, c: Container, *, init: bool) -> None:
    if init:
        found.one_of(at, c.restart_policy, ("Always",))
    elif c.restart_policy is not None:
        found.forbidden(
            at,
            "one restartPolicy applies to all containers of a pod",
            "set it in the pod's spec; on an init container, Always makes a sidecar",
        )


def _init_container(found: Findings, at: str, c: Container) -> None:
    why = "an init container runs to completion and cannot have {}"
    hint = "restartPolicy: Always makes it a sidecar"
    for wire, probe in _each_probe(c):
        if probe is not None:
            found.forbidden(f"{at}.{wire}", why.format("probes"), hint)
    if c.lifecycle is not None:
        found.forbidden(f"{at}.lifecycle", why.format("hooks"), hint)


def _image(found: Findings, at: str, image: str | None) -> None:
    if not image:
        found.missing(at)
    elif re.search(r"[\s\0]", image):
        found.bad(at, f"expected an image name without spaces, got {show(image)}")
    elif image.startswith(("-", "/", ":")) or "://" in image:
        found.bad(at, f"expected an image such as registry/name:tag, got {show(image)}")


def container_ports(found: Findings, path: str, ports: tuple[ContainerPort, ...]) -> None:
    named = ((f"{path}[{n}].name", p.name) for n, p in enumerate(ports) if p.name)
    found.unique(named, "port name")
    for n, p in enumerate(ports):
        found.port(f"{path}[{n}].containerPort", p.container_port)
        found.one_of(f"{path}[{n}].protocol", p.protocol, ("TCP", "UDP"), PROTOCOLS_REFUSED)
        found.valid(f"{path}[{n}].name", p.name, port_name_problem)
        if p.host_port:
            found.port(f"{path}[{n}].hostPort", p.host_port)
        host_address(found, f"{path}[{n}].hostIP", p.host_ip)


def resources(found: Findings, path: str, value: ResourceRequirements) -> None:
    for wire, amounts in (("limits", value.limits), ("requests", value.requests)):
        for name, amount in amounts.items():
            if amounts is value.requests and amount == value.limits.get(name):
                continue  # it was probably copied from the limit, which is already checked
            _amount(found, fields.item(f"{path}.{wire}", name), name, amount)
    for name in value.requests.keys() - value.limits.keys():
        if "/" in name:
            found.missing(
                fields.item(f"{path}.limits", name), "a device must be requested in limits"
            )
    for name, limit in value.limits.items():
        request = value.requests.get(name)
        if "/" in name and request not in (None, limit):
            at = fields.item(f"{path}.requests", name)
            found.bad(
                at,
                f"must equal the limit ({limit}) for a device, got {request}",
            )
        elif request is not None and request > limit:
            at = fields.item(f"{path}.requests", name)
            found.bad(at, f"expected at most the limit ({limit}), got {request}")


def _amount(found: Findings, at: str, name: str, amount: Quantity) -> None:
    if name.startswith("hugepages-"):
        message = f"{name} is a Kubernetes resource that edgek does not implement yet: "
        found.bad(
            at,
            message + "nodes offer cpu, memory, ephemeral-storage, pids and devices",
            reason="FieldValueNotSupported",
        )
        return
    if "/" in name:  # a class of devices, as the nodes' configuration names it
        found.valid(at, name, qualified_problem)
        if amount.value < 0 or amount.value > AMOUNT_MAX or amount.value % 1:
            found.bad(at, f"expected a whole number of devices, got {amount}")
        return
    found.one_of(at, name, _RESOURCES)
    if amount.value < 0:
        found.bad(at, f"expected an amount of at least 0, got {amount}")
    elif amount.value > AMOUNT_MAX:
        found.bad(at, f"expected an amount of at most {AMOUNT_MAX}, got {amount}")
    elif name == "cpu" and (Fraction(amount.value) * 1000).denominator != 1:
        found.bad(at, f"expected whole thousandths of a cpu (1m), got {amount}")
    elif name != "cpu" and Fraction(amount.value).denominator != 1:
        unit = "64Mi" if name != "pids" else "100"
        found.bad(
            at,
            f"expected a whole number such as {unit}, got {amount}",
            "m means thousandths; M and Mi mean millions" if "m" in amount.text else "",
        )


# --- environment ------------------------------------------------------------------------------


def _environment(found: Findings, at: str, c: Container) -> None:
    for n, e in enumerate(c.env):
        _env(found, f"{at}.env[{n}]", e)
    for n, source in enumerate(c.env_from):
        here = f"{at}.envFrom[{n}]"
        found.exactly_one(here, configMapRef=source.config_map_ref, secretRef=source.secret_ref)
        found.valid(f"{here}.prefix", source.prefix or None, env_name_problem)
        for wire, ref in (
            ("configMapRef", source.config_map_ref),
            ("secretRef", source.secret_ref),
        ):
            if ref is not None:
                found.valid(f"{here}.{wire}.name", ref.name, subdomain_problem)


def _env(found: Findings, at: str, e: EnvVar) -> None:
    found.valid(f"{at}.name", e.name, env_name_problem)
    found.no_nul(f"{at}.value", e.value)
    if e.value_from is None:
        return
    if e.value:
        found.bad(f"{at}.valueFrom", "expected either value or valueFrom, got both")
    _env_source(found, f"{at}.valueFrom", e.value_from)


def _env_source(found: Findings, at: str, source: EnvVarSource) -> None:
    found.exactly_one(at, **fields.values(source))
    for wire, ref in (
        ("configMapKeyRef", source.config_map_key_ref),
        ("secretKeyRef", source.secret_key_ref),
    ):
        if ref is not None:
            found.valid(f"{at}.{wire}.name", ref.name, subdomain_problem)
            if not ref.key:
                found.missing(f"{at}.{wire}.key")
    if source.field_ref is not None:
        own_field(found, f"{at}.fieldRef", source.field_ref, _FIELD_PATHS)
    if source.resource_field_ref is not None:
        resource_field(found, f"{at}.resourceFieldRef", source.resource_field_ref)


# --- hooks and probes -------------------------------------------------------------------------


def lifecycle(found: Findings, path: str, c: Container, grace_s: int | None) -> None:
    """`grace_s`: the pod's terminationGracePeriodSeconds; no hook may sleep longer."""
    value = c.lifecycle
    if value is None:
        return
    found.one_of(f"{path}.stopSignal", value.stop_signal, STOP_SIGNALS)
    for wire, hook in (("postStart", value.post_start), ("preStop", value.pre_stop)):
        at = f"{path}.{wire}"
        if hook is None:
            continue
        found.exactly_one(at, exec=hook.exec, httpGet=hook.http_get, sleep=hook.sleep)
        _action(found, at, hook.exec, hook.http_get, c.ports)
        if hook.sleep is not None:
            most = 2**31 - 1 if grace_s is None else grace_s
            found.at_least(f"{at}.sleep.seconds", hook.sleep.seconds, 0, most)


def _each_probe(c: Container) -> tuple[tuple[str, Probe | None], ...]:
    return (
        ("livenessProbe", c.liveness_probe),
        ("readinessProbe", c.readiness_probe),
        ("startupProbe", c.startup_probe),
    )


def _probes(found: Findings, at: str, c: Container) -> None:
    for wire, probe in _each_probe(c):
        if probe is not None:
            _probe(found, f"{at}.{wire}", probe, wire, c.ports)


def _action(
    found: Findings,
    at: str,
    exec: ExecAction | None,
    http: HTTPGetAction | None,
    ports: tuple[ContainerPort, ...],
) -> None:
    if exec is not None and not exec.command:
        found.missing(f"{at}.exec.command")
    if http is not None:
        found.one_of(f"{at}.httpGet.scheme", http.scheme, ("HTTP", "HTTPS"))
        _probe_port(found, f"{at}.httpGet.port", http.port, ports)
        _headers(found, f"{at}.httpGet", http.path, http.http_headers)


def _probe(found: Findings, at: str, p: Probe, wire: str, ports: tuple[ContainerPort, ...]) -> None:
    found.exactly_one(at, exec=p.exec, httpGet=p.http_get, tcpSocket=p.tcp_socket, grpc=p.grpc)
    _action(found, at, p.exec, p.http_get, ports)
    if p.tcp_socket is not None:
        _probe_port(found, f"{at}.tcpSocket.port", p.tcp_socket.port, ports)
    if p.grpc is not None:
        found.port(f"{at}.grpc.port", p.grpc.port)
        if len((p.grpc.service or "").encode()) > GRPC_SERVICE_BYTES_MAX:
            found.bad(f"{at}.grpc.service", f"expected at most {GRPC_SERVICE_BYTES_MAX} bytes")
    found.at_least(f"{at}.initialDelaySeconds", p.initial_delay_seconds, 0)
    found.at_least(f"{at}.timeoutSeconds", p.timeout_seconds, 1)
    found.at_least(f"{at}.periodSeconds", p.period_seconds, 1)
    found.at_least(f"{at}.successThreshold", p.success_threshold, 1)
    found.at_least(f"{at}.failureThreshold", p.failure_threshold, 1)
    if wire != "readinessProbe" and p.success_threshold not in (None, 1):
        found.bad(f"{at}.successThreshold", f"must be 1 in a {wire}, got {p.success_threshold}")
    grace = p.termination_grace_period_seconds
    found.at_least(f"{at}.terminationGracePeriodSeconds", grace, 1)
    if wire == "readinessProbe" and grace is not None:
        found.forbidden(
            f"{at}.terminationGracePeriodSeconds", "a readiness probe stops no container"
        )


def _probe_port(
    found: Findings, at: str, port: IntOrString, ports: tuple[ContainerPort, ...]
) -> None:
    if isinstance(port, int):
        found.port(at, port)
        return
    if problem := port_name_problem(port):
        found.check(at, problem, port)
    elif port not in (names := [p.name for p in ports if p.name]):
        message = f"the container has no port named {show(port)}"
        found.bad(at, message, fields.did_you_mean(port, names))


def _headers(found: Findings, at: str, path: str | None, headers: Iterable[HTTPHeader]) -> None:
    if path is not None and re.search(r"[\s\0]", path):
        found.bad(f"{at}.path", f"expected a path without spaces, got {show(path)}")
    for n, header in enumerate(headers):
        name = header.name
        if not re.fullmatch(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+", name):
            found.bad(f"{at}.httpHeaders[{n}].name", f"expected a header name, got {show(name)}")
        if re.search(r"[\r\n\0]", header.value):
            found.bad(f"{at}.httpHeaders[{n}].value", "expected a header value of one line")
