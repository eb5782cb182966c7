"""A pod's containers (v1), with their environment, probes, hooks and security context."""

from __future__ import annotations

from typing import Any, ClassVar

from edgek.api.meta import IntOrString, merged, wire
from edgek.api.quantity import Quantity, Resources
from edgek.util.classes import field, frozen


@frozen(kw_only=True)
class ConfigMapKeySelector:
    name: str
    key: str
    optional: bool | None = None


@frozen(kw_only=True)
class SecretKeySelector:
    name: str
    key: str
    optional: bool | None = None


@frozen(kw_only=True)
class ObjectFieldSelector:
    api_version: str | None = None
    field_path: str


@frozen(kw_only=True)
class ResourceFieldSelector:
    resource: str  # limits.cpu, requests.memory, ...
    container_name: str | None = None  # The default is the variable's own container.
    divisor: Quantity | None = None  # Unset and 0 both mean 1.


@frozen(kw_only=True)
class EnvVarSource:
    config_map_key_ref: ConfigMapKeySelector | None = None
    secret_key_ref: SecretKeySelector | None = None
    field_ref: ObjectFieldSelector | None = None
    resource_field_ref: ResourceFieldSelector | None = None

    UNSUPPORTED = {"fileKeyRef": "use a ConfigMap or a Secret"}


@frozen(kw_only=True)
class EnvVar:
    name: str
    value: str | None = None
    value_from: EnvVarSource | None = None


@frozen(kw_only=True)
class ConfigMapEnvSource:
    name: str
    optional: bool | None = None


@frozen(kw_only=True)
class SecretEnvSource:
    name: str
    optional: bool | None = None


@frozen(kw_only=True)
class EnvFromSource:
    prefix: str | None = None
    config_map_ref: ConfigMapEnvSource | None = None
    secret_ref: SecretEnvSource | None = None


@frozen(kw_only=True)
class ContainerPort:
    container_port: int
    name: str | None = None
    protocol: str | None = None  # TCP, UDP
    host_port: int | None = None
    host_ip: str | None = wire("hostIP")


@frozen(kw_only=True)
class ResourceRequirements:
    limits: Resources = field(factory=dict)
    requests: Resources = field(factory=dict)

    UNSUPPORTED = {"claims": "there are no resource claims; request devices in resources.limits"}
    IGNORED: ClassVar[dict[str, Any]] = {"claims": ([],)}


@frozen(kw_only=True)
class VolumeMount:
    name: str
    mount_path: str
    read_only: bool | None = None
    sub_path: str | None = None
    sub_path_expr: str | None = None  # It may use $(NAME) from the container's environment.
    mount_propagation: str | None = None  # None, HostToContainer

    UNSUPPORTED = {
        "bindMountOptions": "mounts are read-write or readOnly",
        "recursiveReadOnly": "set only `readOnly: true`, which covers the disks below the mount",
    }
    IGNORED: ClassVar[dict[str, Any]] = {
        "bindMountOptions": ([],),
        "recursiveReadOnly": ("Disabled", "IfPossible"),
    }
    IGNORED_ONLY_WITH = {("recursiveReadOnly", "IfPossible"): "readOnly"}

    @property
    def follows_host(self) -> bool:
        return self.mount_propagation == "HostToContainer"


@frozen(kw_only=True)
class ExecAction:
    command: tuple[str, ...] = ()


@frozen(kw_only=True)
class HTTPHeader:
    name: str
    value: str


@frozen(kw_only=True)
class HTTPGetAction:
    path: str | None = None
    port: IntOrString
    host: str | None = None
    scheme: str | None = None  # HTTP, HTTPS
    http_headers: tuple[HTTPHeader, ...] = ()

    UNSUPPORTED = {"protocol": "probes use HTTP/1.1"}


@frozen(kw_only=True)
class TCPSocketAction:
    port: IntOrString
    host: str | None = None


@frozen(kw_only=True)
class GRPCAction:
    port: int
    service: str | None = None  # "" checks the server as a whole.

    UNSUPPORTED = {"mode": "gRPC probes do not use TLS"}


@frozen(kw_only=True)
class Probe:
    exec: ExecAction | None = None
    http_get: HTTPGetAction | None = None
    tcp_socket: TCPSocketAction | None = None
    grpc: GRPCAction | None = None
    initial_delay_seconds: int | None = None
    timeout_seconds: int | None = None
    period_seconds: int | None = None
    success_threshold: int | None = None
    failure_threshold: int | None = None
    termination_grace_period_seconds: int | None = None


@frozen(kw_only=True)
class Capabilities:
    add: tuple[str, ...] = ()  # Any case is accepted, with or without CAP_.
    drop: tuple[str, ...] = ()


@frozen(kw_only=True)
class SeccompProfile:
    type: str  # RuntimeDefault, Unconfined, Localhost
    localhost_profile: str | None = None  # It is relative to the node's seccomp folder.


@frozen(kw_only=True)
class SecurityContext:
    run_as_user: int | None = None  # This is the ID inside the container.
    run_as_group: int | None = None
    run_as_non_root: bool | None = None
    read_only_root_filesystem: bool | None = None
    allow_privilege_escalation: bool | None = None
    capabilities: Capabilities | None = None
    seccomp_profile: SeccompProfile | None = None
    privileged: bool | None = None  # The node needs the grant `privileged`.

    UNSUPPORTED = {
        "appArmorProfile": "rootless containers have no AppArmor profile",
        "procMount": "/proc always has the runtime's default masks",
        "seLinuxOptions": "Podman chooses each pod's SELinux label",
        "windowsOptions": "nodes run Linux",
    }
    IGNORED: ClassVar[dict[str, Any]] = {
        "appArmorProfile": ({"type": "Unconfined"},),
        "procMount": ("Default",),
        "seLinuxOptions": (dict,),
        "windowsOptions": (dict,),
    }


@frozen(kw_only=True)
class Sysctl:
    name: str  # Only Kubernetes' safe sysctls are allowed.
    value: str


@frozen(kw_only=True)
class PodSecurityContext:
    run_as_user: int | None = None
    run_as_group: int | None = None
    run_as_non_root: bool | None = None
    supplemental_groups: tuple[int, ...] = ()
    fs_group: int | None = None  # This group owns the pod's volumes.
    fs_group_change_policy: str | None = None  # OnRootMismatch, Always
    seccomp_profile: SeccompProfile | None = None
    sysctls: tuple[Sysctl, ...] = ()  # By default, any user may ping and bind any port.

    UNSUPPORTED = {
        "appArmorProfile": "rootless containers have no AppArmor profile",
        "seLinuxChangePolicy seLinuxOptions": "Podman chooses each pod's SELinux label",
        "supplementalGroupsPolicy": "the user's groups in the image always apply",
        "windowsOptions": "nodes run Linux",
    }
    IGNORED: ClassVar[dict[str, Any]] = {
        "appArmorProfile": ({"type": "Unconfined"},),
        "seLinuxChangePolicy": ("MountOption", "Recursive"),
        "seLinuxOptions": (dict,),
        "supplementalGroupsPolicy": ("Merge",),
        "windowsOptions": (dict,),
    }


@frozen(kw_only=True)
class SleepAction:
    seconds: int


@frozen(kw_only=True)
class LifecycleHandler:
    exec: ExecAction | None = None
    http_get: HTTPGetAction | None = None
    sleep: SleepAction | None = None

    UNSUPPORTED = {"tcpSocket": "such a hook also fails in Kubernetes; use exec or httpGet"}


@frozen(kw_only=True)
class Lifecycle:
    post_start: LifecycleHandler | None = None
    pre_stop: LifecycleHandler | None = None
    stop_signal: str | None = None  # The default is the image's stop signal.


@frozen(kw_only=True)
class Container:
    name: str
    image: str | None = None
    command: tuple[str, ...] = ()
    args: tuple[str, ...] = ()
    working_dir: str | None = None
    ports: tuple[ContainerPort, ...] = merged("containerPort")
    env_from: tuple[EnvFromSource, ...] = ()
    env: tuple[EnvVar, ...] = merged("name")
    resources: ResourceRequirements = field(factory=ResourceRequirements)
    volume_mounts: tuple[VolumeMount, ...] = merged("mountPath")
    liveness_probe: Probe | None = None
    readiness_probe: Probe | None = None
    startup_probe: Probe | None = None
    lifecycle: Lifecycle | None = None
    security_context: SecurityContext | None = None
    image_pull_policy: str | None = None  # Always, IfNotPresent, Never
    stdin: bool | None = None
    tty: bool | None = None
    termination_message_path: str | None = None
    termination_message_policy: str | None = None
    restart_policy: str | None = None  # Always makes an init container a sidecar.

    UNSUPPORTED = {
        "resizePolicy": "changing resources replaces the pod",
        "restartPolicyRules": "one restartPolicy applies to the whole pod",
        "stdinOnce": "stdin always closes when the first attached client leaves",
        "volumeDevices": "raw block volumes are not available",
    }
    IGNORED: ClassVar[dict[str, Any]] = {
        "resizePolicy": (list,),
        "restartPolicyRules": ([],),
        "stdinOnce": (False, True),
        "volumeDevices": ([],),
    }

    @property
    def is_sidecar(self) -> bool:
        """A sidecar starts in order with the init containers and then keeps running."""
        return self.restart_policy == "Always"


@frozen(kw_only=True)
class EphemeralContainer(Container):
    """A debugging container that is added to a running pod and is never restarted."""

    target_container_name: str | None = None  # It sees this container's processes.

    UNSUPPORTED = Container.UNSUPPORTED
    IGNORED: ClassVar[dict[str, Any]] = Container.IGNORED
