"""The value types for a pod's observed state, the inputs of a plan, and its actions.

`started_at` and `finished_at` are wall-clock Unix times, for display. Decisions use monotonic times
(`since`, `ran_s`), because boards without a real-time clock boot in 1970 and clocks get set back.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from enum import Enum

from edgek.util.classes import field, frozen


class Phase(Enum):
    CREATED = "created"  # exists, never started
    RUNNING = "running"
    EXITED = "exited"


class ContainerKind(Enum):
    INFRA = "infra"  # holds the pod's namespaces
    INIT = "init"
    SIDECAR = "sidecar"  # an init container that runs on beside the app containers
    APP = "app"
    EPHEMERAL = "ephemeral"  # added later, for debugging


class Hook(Enum):
    """The progress of a lifecycle hook."""

    DUE = "due"  # or running
    DONE = "done"
    FAILED = "failed"


MadeOf = tuple[tuple[str, str], ...]  # a digest of each part that is fixed at a creation, by name
LogPosition = tuple[int, int]  # the number of one of a log's files, and an offset in it


@frozen(kw_only=True)
class ObservedContainer:
    """One of the pod's containers in Podman, with its latest attempt (run).

    Most containers have one attempt. A Compose container is started again for each."""

    id: str
    name: str  # as in the pod's spec
    kind: ContainerKind
    attempt: int  # 0 for the first; restartCount is the newest one's
    crashes: int = 0  # consecutive short runs before this attempt
    sandbox: str = ""  # id of the Podman pod it lives in
    phase: Phase = Phase.CREATED
    pid: int = 0  # in the host's pid namespace; 0 unless running
    image: str = ""  # as the pod's spec named it; "": not known
    image_id: str = ""
    stop_signal: int = 15
    health: str = ""  # as in `Image`
    unenforced: tuple[str, ...] = ()  # limits that it was created without: "cpu", "memory"
    started_at: float = 0.0  # wall, 0.0: never
    finished_at: float = 0.0  # wall
    since: float = 0.0  # monotonic moment of the last change of phase
    ran_s: float = 0.0  # how long it ran, once EXITED
    exit_code: int = 0
    reason: str = ""  # of the end: Completed, Error, OOMKilled, StartError, ...
    message: str = ""  # its termination message, Podman's error, or why it was stopped
    probe_failed: bool = False  # a probe stopped it, so it failed whatever its exit code
    post_start: Hook = Hook.DONE  # until it is DONE the container does not count as running
    hook_error: str = ""  # why its postStart hook failed
    removed: bool = False  # Podman no longer has it; kept for restartCount and lastState
    is_prepared: bool = False  # This agent has made the checks and the mounts for its next start.
    # The remaining fields are only for a container that is started again (`pods/runs.py`).
    reruns: int = 0  # how many earlier attempts this same container has had
    earlier: ObservedContainer | None = None  # the attempt before this one, without its own
    log_from: LogPosition = (0, 0)  # where this attempt's output begins
    made_of: MadeOf = ()

    @property
    def first_attempt(self) -> int:
        """The attempt for which it was created. Its name and its log have this number."""
        return self.attempt - self.reruns


@frozen(kw_only=True)
class Sandbox:
    """The namespaces that a pod's containers share. An infra container may hold them."""

    id: str
    infra_id: str = ""
    phase: Phase = Phase.CREATED
    pid: int = 0  # of the process that it ends with; a light pod has none
    attached: bool = False  # has its address on a veth
    disconnected: bool = False  # its veth was removed for good
    before_reboot: bool = False  # it ran before a reboot, so its namespaces are gone


@frozen(kw_only=True)
class ObservedPod:
    """The sandbox and all known container attempts of one pod."""

    sandbox: Sandbox | None = None
    containers: tuple[ObservedContainer, ...] = ()

    def newest(self, name: str) -> ObservedContainer | None:
        mine = [c for c in self.containers if c.name == name]
        return max(mine, key=lambda c: c.first_attempt, default=None)

    def previous(self, name: str) -> ObservedContainer | None:
        """The newest attempt but one."""
        mine = sorted((c for c in self.containers if c.name == name), key=lambda c: c.first_attempt)
        if mine and mine[-1].earlier is not None:
            return mine[-1].earlier
        return mine[-2] if len(mine) > 1 else None


@frozen
class Image:
    """An image in local storage. `stop_signal` is its STOPSIGNAL and `user` its USER."""

    id: str
    stop_signal: int = 15
    size: int = 0  # bytes, with the layers that others share; 0: not known
    user: str = ""  # "", "1000", "web:web"
    architecture: str = ""  # "": not stated
    gpus: str = ""  # its variable NVIDIA_VISIBLE_DEVICES
    volumes: tuple[str, ...] = ()  # the paths of its VOLUMEs
    health: str | None = ""  # its HEALTHCHECK as JSON; None: it may have one that Podman omits
    ports: tuple[int, ...] = ()  # the TCP ports of its EXPOSE


@frozen(kw_only=True)
class StoredImage:
    """An entry in the list of local images."""

    id: str
    names: tuple[str, ...] = ()  # "docker.io/library/nginx:1.27"; (): none any more
    size: int = 0  # bytes, with the layers that others share
    read_only: bool = False  # of a store that Podman only reads
    digests: tuple[str, ...] = ()  # "repository@sha256:..."
    created: int = 0  # when it was built, in seconds since the epoch
    version: str = ""  # its label org.opencontainers.image.version


@frozen
class WaitingReason:
    """Why a container or action is waiting, and when to try again.

    `retry_at` is monotonic. None means to wait for an outside change, such as a new ConfigMap."""

    reason: str
    message: str
    retry_at: float | None = None
    facts: Mapping[str, str] = field(factory=dict)  # as in the container's status


@frozen(kw_only=True)
class ProbeFacts:
    """The current probe results of one running container."""

    started: bool = True  # the startup probe succeeded, or there is none
    ready: bool = True  # the readiness probe succeeds, or there is none
    failed: str = ""  # why a liveness or startup probe failed, if one did
    grace_s: int | None = None  # the failed probe's own terminationGracePeriodSeconds
    unhealthy: str = ""  # the last check's output, while Docker would call the container unhealthy
    failing: str = ""  # which probe has kept it unready for a while, and with what answer
    rejected: bool = False  # that answer blames the readiness probe itself, and has lasted
    not_run: str = ""  # which probe edgek has been unable to run for a while, and why


@frozen
class Stopping:
    """The progress of stopping a container."""

    since: float  # monotonic time of the preStop hook's start, or of the first signal
    reason: str
    killed: bool = False  # SIGKILL was sent too
    pre_stop: Hook | None = None  # the hook's progress; None once a signal was sent
    late_s: float = 0.0  # from `since` to the stop signal


@frozen(kw_only=True)
class PlanInputs:
    """Everything besides the pod and its containers that a plan depends on."""

    now: float  # monotonic seconds
    busy: frozenset[str] = frozenset()  # targets of actions under way, see Action.target
    address: str = ""  # "" when none was allocated yet
    incomplete: bool = False  # it lacks an address family that was enabled after it started
    network: bool = True  # False: this agent runs without pod network
    prepared: bool = False  # volumes and environment are ready
    images: Mapping[str, Image] = field(factory=dict)  # by reference
    blocked: Mapping[str, WaitingReason] = field(factory=dict)  # by target
    probes: Mapping[str, ProbeFacts] = field(factory=dict)  # by container name
    stopping: Mapping[str, Stopping] = field(factory=dict)  # by container id
    serving: bool = False  # some Service selects this pod
    shared: bool = False  # other nodes are reachable and may route to it
    listed_at: float | None = None  # when its EndpointSlices last lacked its deletion
    out_since: float | None = None  # monotonic time since which Services do not route to it
    held: str = ""  # why its containers must be stopped for now
    stale: Collection[str] = ()  # names of containers that must stop because of a device
    held_reason: str = ""  # their waiting reason then, unless it is CutOff
    unheard: str = ""  # why nothing may start yet: another node may be running it
    unleased: str = ""  # why nothing may start yet: its lease is not held
    no_lan: str = ""  # why nothing may start yet: it lacks its LAN address
    no_port: str = ""  # why nothing may start yet: one of its host ports is in use
    awaits_tunnel: bool = False  # The containers behind a VPN client may not start yet.
    awaits_client: bool = False  # A one-off pod starts when a client attaches.
    unmet: Mapping[str, str] = field(factory=dict)  # what a container's first start waits for
    resumes_after: Mapping[str, str] = field(factory=dict)  # what a later start waits for
    # By container id, the monotonic moment at which its wait for its dependents ends or has ended.
    stop_due: Mapping[str, float] = field(factory=dict)
    hold_at: float | None = None  # monotonic moment from which it will be held
    gone: bool = False  # remove everything without a grace period
    deleting_since: float | None = None  # monotonic moment the deletion or stop was first seen
    released: bool = False  # It was told to stop, and `Release` is done.
    has_unsent: bool = False  # Its files must stay until its results have arrived.
    retires: bool = False  # It has finished, and the node keeps no containers for it.


# --- What to do ----------------------------------------------------------------------------


@frozen
class AllocateAddress:
    target = "address"


@frozen
class Prepare:
    """Write volumes, resolv.conf and hosts; resolve environments."""

    target = "prepare"


@frozen
class CheckImage:
    image: str
    policy: str

    @property
    def target(self) -> str:
        return f"image {self.image}"


@frozen
class CreateSandbox:
    target = "sandbox"


@frozen
class StartSandbox:
    """Start the infra container and give it the pod's address."""

    target = "sandbox"


@frozen
class RemoveSandbox:
    """Remove the Podman pod with everything in it."""

    target = "sandbox"


@frozen
class KillSandbox:
    """Kill the infra container of a finished pod. The other containers stay."""

    target = "sandbox"


@frozen
class Retire:
    """Remove all that a finished pod holds, except its files on disk."""

    target = "sandbox retirement"


@frozen
class Release:
    """Free a stopped pod's sandbox, devices and mounts. Its containers and their files stay."""

    target = "sandbox release"


@frozen
class ResetSandbox:
    """End the sandbox and keep its containers, so that its next start makes a new network."""

    target = "sandbox"


@frozen
class Disconnect:
    """Remove the veth of a sandbox whose containers must send nothing more."""

    target = "sandbox"


@frozen
class CreateContainer:
    """Make the checks and the mounts for an attempt, and provide a container that can start."""

    name: str
    kind: ContainerKind
    attempt: int
    crashes: int
    image: str
    reuse: str = ""  # the id of a container that is used in place of a new one, if it still fits

    @property
    def target(self) -> str:
        return f"container {self.name}"


@frozen
class StartContainer:
    name: str
    id: str

    @property
    def target(self) -> str:
        return f"container {self.name}"


@frozen
class RunPostStart:
    name: str
    id: str

    @property
    def target(self) -> str:
        return f"hook {self.id}"


@frozen
class RunPreStop:
    """Start the preStop hook, for at most `grace_s`. This action never makes a target busy."""

    name: str
    id: str
    reason: str
    grace_s: float
    target = ""


@frozen
class RemoveContainer:
    """Remove an attempt that is older than the previous one."""

    name: str
    id: str

    @property
    def target(self) -> str:
        return f"remove {self.id}"


@frozen
class Signal:
    """Send the stop signal, or SIGKILL if `kill`. This action never makes a target busy."""

    name: str
    id: str
    reason: str
    kill: bool = False
    target = ""


@frozen
class Finish:
    """Remove the pod's directories, release its address and complete its deletion."""

    target = "finish"


Action = (
    AllocateAddress
    | Prepare
    | CheckImage
    | CreateSandbox
    | StartSandbox
    | RemoveSandbox
    | KillSandbox
    | Retire
    | Release
    | ResetSandbox
    | Disconnect
    | CreateContainer
    | StartContainer
    | RunPostStart
    | RunPreStop
    | RemoveContainer
    | Signal
    | Finish
)


@frozen(kw_only=True)
class PodPlan:
    """`wake_at` is the monotonic time at which to plan again even if nothing happens."""

    actions: tuple[Action, ...] = ()
    wake_at: float | None = None
    waiting: Mapping[str, WaitingReason] = field(factory=dict)  # by container name
