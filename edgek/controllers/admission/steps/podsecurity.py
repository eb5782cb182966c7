"""The admission step that enforces Kubernetes' Pod Security Standards.

A Namespace chooses its level with the label `pod-security.kubernetes.io/enforce`. Existing pods are
not affected. The messages are those of k8s.io/pod-security-admission/policy.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from edgek.api.container import Container, PodSecurityContext, SeccompProfile, SecurityContext
from edgek.api.document import Document
from edgek.api.kinds.namespace import POD_SECURITY, POD_SECURITY_LEVELS
from edgek.api.meta import ObjectKey, StrMap
from edgek.api.pod import Pod, PodSpec
from edgek.api.podspec import sysctls
from edgek.api.podspec.validation_security import BASELINE_CAPABILITIES, capability
from edgek.controllers.admission.request import AdmissionRequest, Denied
from edgek.errors import FieldError

ENFORCE = POD_SECURITY
VERSION = "pod-security.kubernetes.io/enforce-version"
_NOBODY = SecurityContext()


def enforce(request: AdmissionRequest) -> AdmissionRequest:
    """Raises Denied for a new pod or debug container that the namespace's level forbids."""
    key = request.key
    adds = request.operation == "create" or request.subresource == "ephemeralcontainers"
    if key.kind != Pod.KIND or not adds:
        return request
    namespace = request.view.find(ObjectKey("Namespace", "", key.namespace))
    if namespace is not None and ENFORCE in namespace.metadata.labels:
        pod = request.typed()
        assert isinstance(pod, Pod)
        if why := violations(namespace.metadata.labels, pod.spec):
            raise Denied(f'pods "{key.name}" is forbidden: {why}', FieldError("spec", why))
    return request


def label_warnings(doc: Document) -> tuple[str, ...]:
    """Warns of SELinux labels in a valid document as it was sent, since decoding drops them."""
    spec = doc.get("spec") or {}
    for part in ("jobTemplate", "spec", "template", "spec"):
        spec = spec.get(part) or spec
    holders = (spec, *(spec.get("containers") or ()), *(spec.get("initContainers") or ()))
    if any((each.get("securityContext") or {}).get("seLinuxOptions") for each in holders):
        return ("seLinuxOptions is ignored: on a host with SELinux, Podman chooses the label",)
    return ()


def violations(labels: StrMap, spec: PodSpec) -> str:
    """Why a namespace with these labels refuses the pod, or "" if it accepts it."""
    level = labels.get(ENFORCE, "privileged")
    if level == "privileged" or level not in POD_SECURITY_LEVELS:
        return ""
    checks = _RESTRICTED if level == "restricted" else _BASELINE
    found = [f"{reason} ({message})" for reason, check in checks if (message := check(spec))]
    if not found:
        return ""
    return f'violates PodSecurity "{level}:{labels.get(VERSION, "latest")}": {", ".join(found)}'


# --- Each check returns "" if the pod passes ---------------------------------------------------


def _privileged(spec: PodSpec) -> str:
    message = "must not set securityContext.privileged=true"
    return _must(spec, lambda c: c.privileged is True, message)


def _escalation(spec: PodSpec) -> str:
    message = "must set securityContext.allowPrivilegeEscalation=false"
    return _must(spec, lambda c: c.allow_privilege_escalation is not False, message)


def _baseline_capabilities(spec: PodSpec) -> str:
    return _must_not_add(spec, BASELINE_CAPABILITIES)


def _restricted_capabilities(spec: PodSpec) -> str:
    def keeps_some(c: SecurityContext) -> bool:
        return c.capabilities is None or "ALL" not in map(capability, c.capabilities.drop)

    keeps = _must(spec, keeps_some, 'must set securityContext.capabilities.drop=["ALL"]')
    return "; ".join(filter(None, (keeps, _must_not_add(spec, frozenset(("NET_BIND_SERVICE",))))))


def _must_not_add(spec: PodSpec, allowed: frozenset[str]) -> str:
    def extra(c: SecurityContext) -> set[str]:
        return set(map(capability, c.capabilities.add if c.capabilities else ())) - allowed

    every = sorted(set().union(*(extra(_context(c)) for c in spec.every_container)))
    message = f"must not include {_quoted(every)} in securityContext.capabilities.add"
    return _must(spec, lambda c: bool(extra(c)), message)


def _host_path(spec: PodSpec) -> str:
    names = [v.name for v in spec.volumes if v.host_path is not None]
    return f"{_plural('volume', names)} {_quoted(names)}" if names else ""


def _host_namespaces(spec: PodSpec) -> str:
    shared = (("hostNetwork", spec.host_network), ("hostPID", spec.host_pid))
    return ", ".join(f"{name}=true" for name, is_set in shared if is_set)


def _host_ports(spec: PodSpec) -> str:
    found = {c.name: [p.host_port for p in c.ports if p.host_port] for c in spec.every_container}
    names = [name for name, ports in found.items() if ports]
    if not names:
        return ""
    ports = sorted({port for used in found.values() for port in used})
    uses = "uses" if len(names) == 1 else "use"
    which = ", ".join(map(str, ports))
    many = "hostPort" if len(ports) == 1 else "hostPorts"
    return f"{_plural('container', names)} {_quoted(names)} {uses} {many} {which}"


def _volume_types(spec: PodSpec) -> str:
    found = {v.name: "nfs" if v.nfs else "hostPath" for v in spec.volumes if v.host_path or v.nfs}
    if not found:
        return ""
    names, types = list(found), sorted(set(found.values()))
    uses = "uses" if len(names) == 1 else "use"
    restricted = f"restricted volume {_plural('type', types)} {_quoted(types)}"
    return f"{_plural('volume', names)} {_quoted(names)} {uses} {restricted}"


def _non_root(spec: PodSpec) -> str:
    whole = _pod_context(spec).run_as_non_root
    message = "set securityContext.runAsNonRoot"
    refusing = ["pod must not " + message + "=false"] if whole is False else []
    refusing.append(_must(spec, lambda c: c.run_as_non_root is False, f"must not {message}=false"))
    if any(refusing):
        return " and ".join(filter(None, refusing))
    unsaid = _must(spec, lambda c: not whole and c.run_as_non_root is None, f"must {message}=true")
    return f"pod or {unsaid}" if unsaid else ""


def _root_user(spec: PodSpec) -> str:
    message = "must not set runAsUser=0"
    whole = f"pod {message}" if _pod_context(spec).run_as_user == 0 else ""
    return " and ".join(filter(None, (whole, _must(spec, lambda c: c.run_as_user == 0, message))))


def _seccomp_unconfined(spec: PodSpec) -> str:
    message = 'must not set securityContext.seccompProfile.type to "Unconfined"'
    whole = f"pod {message}" if _is_unconfined(_pod_context(spec).seccomp_profile) else ""
    own = _must(spec, lambda c: _is_unconfined(c.seccomp_profile), message)
    return " and ".join(filter(None, (whole, own)))


def _seccomp_said(spec: PodSpec) -> str:
    if refused := _seccomp_unconfined(spec):
        return refused
    whole = _pod_context(spec).seccomp_profile
    message = 'must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost"'
    unsaid = _must(spec, lambda c: whole is None and c.seccomp_profile is None, message)
    return f"pod or {unsaid}" if unsaid else ""


_Checks = tuple[tuple[str, Callable[[PodSpec], str]], ...]
_BASELINE: _Checks = (
    ("host namespaces", _host_namespaces),
    ("hostPath volumes", _host_path),
    ("hostPort", _host_ports),
    ("privileged", _privileged),
    ("non-default capabilities", _baseline_capabilities),
    ("seccompProfile", _seccomp_unconfined),
    ("forbidden sysctls", lambda spec: sysctls.unsafe(spec.security_context)),
)
_RESTRICTED: _Checks = (
    ("host namespaces", _host_namespaces),
    ("hostPort", _host_ports),
    ("privileged", _privileged),
    ("forbidden sysctls", lambda spec: sysctls.unsafe(spec.security_context)),
    ("allowPrivilegeEscalation != false", _escalation),
    ("unrestricted capabilities", _restricted_capabilities),
    ("restricted volume types", _volume_types),
    ("runAsNonRoot != true", _non_root),
    ("runAsUser=0", _root_user),
    ("seccompProfile", _seccomp_said),
)

# --- Messages ----------------------------------------------------------------------------------


def _must(spec: PodSpec, breaks: Callable[[SecurityContext], bool], message: str) -> str:
    names = [c.name for c in spec.every_container if breaks(_context(c))]
    return f"{_plural('container', names)} {_quoted(names)} {message}" if names else ""


def _context(container: Container) -> SecurityContext:
    return container.security_context or _NOBODY


def _pod_context(spec: PodSpec) -> PodSecurityContext:
    return spec.security_context or PodSecurityContext()


def _is_unconfined(profile: SeccompProfile | None) -> bool:
    return profile is not None and profile.type == "Unconfined"


def _quoted(names: Iterable[str]) -> str:
    return ", ".join(f'"{name}"' for name in names)


def _plural(word: str, names: list[str]) -> str:
    return word if len(names) == 1 else word + "s"
