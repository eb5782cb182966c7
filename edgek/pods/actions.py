"""Carries out the actions of a plan through the runtime, the network and the volume code.

Results are recorded in the pod's state. A failure becomes a `WaitingReason` for the action's
target, which either names the time of the next try or waits for an outside change, such as a
missing ConfigMap being created. Unless the store is sure to announce that change, the action is
also retried once a minute.
"""

from __future__ import annotations

import errno
import logging
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import trio

from edgek.api.container import Container, EphemeralContainer
from edgek.api.core import Secret, Service
from edgek.api.grant import PRIVILEGED
from edgek.api.kinds.job import Job
from edgek.api.kinds.pod import FOLDERS_WRITABLE, unkept_message
from edgek.api.kinds.pod_state import keeps_containers
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.kinds.runtimeclass import NVIDIA_GPU
from edgek.api.meta import get_condition
from edgek.api.pod import Pod
from edgek.api.podspec import options, references, vpn_client
from edgek.api.podspec.devices import classes
from edgek.api.podspec.spec import HostAlias
from edgek.api.stored import digests, restarts
from edgek.api.stored.update_record import update_of
from edgek.api.workload import GOOD_IMAGES, WORKLOADS, Workload
from edgek.cluster import accounts
from edgek.cluster.cache import hosts
from edgek.controllers import start_errors
from edgek.controllers.findings import top_workload
from edgek.errors import (
    ConfigError,
    EdgekError,
    ObjectMissing,
    RuntimeFailed,
    RuntimeUnavailable,
    StoreUnavailable,
    Unavailable,
)
from edgek.host.mounts.cleanup import pause_pid
from edgek.host.mounts.contents import Sources
from edgek.host.mounts.model import Mount, PathRefused
from edgek.host.mounts.prepare import MountSource, Prepared, Root, prepare, write_token
from edgek.host.mounts.rootwork import RootWork
from edgek.host.mounts.subpaths import bind_sub_paths
from edgek.host.mounts.variables.env import resolve_env
from edgek.host.runtime.credentials import Credentials, credentials_for
from edgek.host.runtime.ids import Ids, ids_of
from edgek.host.runtime.model import (
    Action,
    AllocateAddress,
    CheckImage,
    CreateContainer,
    CreateSandbox,
    Disconnect,
    Image,
    KillSandbox,
    MadeOf,
    ObservedContainer,
    Phase,
    Prepare,
    Release,
    RemoveContainer,
    RemoveSandbox,
    ResetSandbox,
    RunPostStart,
    Sandbox,
    StartContainer,
    StartSandbox,
    WaitingReason,
)
from edgek.host.runtime.podman import payload, responses
from edgek.host.runtime.podman.security_context import Allowed, User, user_of, verify_ids
from edgek.images.architectures import OWN
from edgek.images.manager import COPYING, EmitEvent, ImageHeld, ImageUnavailable
from edgek.pods import adopt, runs
from edgek.pods.dependencies import Dependencies
from edgek.pods.host import hostpath_advice
from edgek.pods.host.devices import DeviceWatch, closed_devices
from edgek.pods.lifecycle import ContainerLifecycle
from edgek.pods.reporting.status import MESSAGE_CHARS_MAX
from edgek.pods.sandbox import REFUSALS_MAX, SandboxActions, require_grants
from edgek.pods.state import PodState, WorkerContext
from edgek.util.backoff import backoff_s
from edgek.util.classes import evolve, frozen

if TYPE_CHECKING:
    from edgek.host.mounts.folders import Folders
    from edgek.host.mounts.protected import Protected

log = logging.getLogger(__name__)
T = TypeVar("T")

START_ERROR_EXIT = 128  # what Kubernetes reports for a container that could not start
RETRY_S_MIN = 1.0  # after an error from Podman, the network or the store; doubles each time
RETRY_S_MAX = 60.0
HELD_RECHECK_S = 5.0  # for an image that waits; a change of its project's history ends that sooner
ERR_SHOWN_S = 1.0  # how long ErrImagePull is shown before it turns into ImagePullBackOff
_ANNOUNCED = ("MissingObject", "MissingKey", "MissingItem")  # Only a change in the store ends them.


@frozen
class ActionRunner:
    _state: PodState
    _context: WorkerContext
    _deps: Dependencies
    _lifecycle: ContainerLifecycle
    _devices: DeviceWatch
    _sandbox: SandboxActions

    async def run(self, action: Action) -> None:
        """Carry out the action. Raises EdgekError or OSError if it fails."""
        match action:
            case AllocateAddress():
                self._state.addresses = await self._deps.addresses.allocate(self._state.pod)
            case Prepare():
                await self._prepare()
            case CheckImage():
                await self._check_image(action)
            case CreateSandbox():
                await self._sandbox.create()
            case StartSandbox():
                await self._sandbox.start()
            case KillSandbox():
                await self._sandbox.kill()
            case Release():
                await self._sandbox.release()
            case ResetSandbox():
                await self._sandbox.end()
            case Disconnect():
                await self._sandbox.disconnect()
            case RemoveSandbox():
                await self._sandbox.remove()
            case CreateContainer():
                await self._create_container(action)
            case StartContainer():
                async with self._deps.claims.starting(self._state.pod):
                    await self._start_container(action)
            case RunPostStart():
                await self._lifecycle.run_post_start(action)
            case RemoveContainer():
                await self._remove_container(action)
            case _:
                raise AssertionError(f"unexpected action {action}")

    def failed(self, target: str, error: EdgekError) -> None:
        """Record why the target is blocked and when to try again."""
        state, now = self._state, trio.current_time()
        facts = error.facts or {"cause": start_errors.classify(error.message)}
        if isinstance(error, RuntimeUnavailable):
            # The call may or may not have had an effect. The next listing will show which.
            state.needs_listing = True
            state.start_unconfirmed = state.start_unconfirmed or target.startswith("container ")
            state.blocked[target] = WaitingReason(_reason(target), error.message, None, facts)
            return
        if isinstance(error, ImageHeld):
            retry_at = now + HELD_RECHECK_S
            state.blocked[target] = WaitingReason(
                error.waiting_reason, error.message, retry_at, facts
            )
            return
        config = isinstance(error, ConfigError)
        reason = _reason(target, "CreateContainerConfigError" if config else "CreateContainerError")
        if config and not isinstance(error, PathRefused):
            self._await_change(target, WaitingReason(reason, error.message, None, facts))
            return
        failures = state.failures[target] = state.failures.get(target, 0) + 1
        if isinstance(error, ImageUnavailable):
            retry_at, message = now + self._pull_delay_s(failures), error.message
            state.blocked[target] = WaitingReason(error.waiting_reason, message, retry_at, facts)
            self._context.event("Warning", "Failed", f"Error: {error.waiting_reason}")
            if error.waiting_reason == "ErrImagePull":
                self._context.background(self._turn_into_back_off, target)
            return
        delay = backoff_s(failures, RETRY_S_MIN, RETRY_S_MAX)
        state.blocked[target] = WaitingReason(reason, error.message, now + delay, facts)
        if isinstance(error, RuntimeFailed):
            state.needs_listing = True  # "name already in use" follows a lost reply
            state.images.clear()  # "image not known": it was removed outside edgek
        if not isinstance(error, StoreUnavailable):
            self._context.event("Warning", _EVENTS.get(target.split()[0], "Failed"), error.message)
        log.warning("podman.step_failed pod=%s target=%s error=%s", state.key, target, error)

    def _await_change(self, target: str, waiting: WaitingReason) -> None:
        before = self._state.blocked.get(target)
        self._state.blocked[target] = waiting
        if waiting.facts.get("cause") not in _ANNOUNCED:
            self._context.background(self._retry_later, target, waiting)
        if before is not None and before.message == waiting.message:
            return  # A retry that finds the same writes no Event.
        if target.startswith("container"):
            self._context.event("Warning", "Failed", f"Error: {waiting.message}")
        elif target in _EVENTS:
            self._context.event("Warning", _EVENTS[target], waiting.message)

    async def _retry_later(self, target: str, waiting: WaitingReason) -> None:
        await trio.sleep(RETRY_S_MAX)
        if self._state.blocked.get(target) is waiting:
            self._state.blocked[target] = evolve(waiting, retry_at=trio.current_time())
            self._context.wake()

    # --- before the containers ---------------------------------------------------------------

    async def _prepare(self) -> None:
        state, deps = self._state, self._deps
        verify_ids(state.pod, None, ids_of(pause_pid(deps.config)))  # fsGroup will own volumes
        self._require_changes()
        objects = Sources(state.objects.configmap, state.objects.secret, deps.allocatable)
        asked = state.volumes_version
        pod, objects = self._with_account(objects)
        if names := sum(options.entries(pod.metadata.annotations, options.HOST_NAMES), ()):
            aliases = (*pod.spec.host_aliases, HostAlias(ip=deps.host_ip(), hostnames=names))
            pod = evolve(pod, spec=evolve(pod.spec, host_aliases=aliases))
        if pod.spec.sees_host:
            from edgek.pods.host import monitoring

            pod = monitoring.with_log_volumes(pod, deps)
        state.claims = await self._claims(first=not state.observed.containers)
        write = partial(
            prepare,
            pod,
            objects,
            deps.config,
            pod_ips=state.addresses,
            root=_from_thread(deps.root),
            fenced=state.fenced,
            claims=state.claims,
            reach=folders.reach if (folders := self._folders()) else Path,
            workload=top_workload(pod, deps.snapshot),
            keeps_resolver=self._has_vpn_resolver(),
        )
        try:
            prepared = await self._write(write)
        except OSError as error:
            raise Unavailable(f"prepare volumes: {error}") from error
        if asked != state.volumes_version:
            return  # the contents changed meanwhile, so the next plan prepares again
        state.prepared = prepared
        if prepared.missing:
            first, *others = prepared.missing
            for message in others:
                self._context.event("Warning", _EVENTS["prepare"], message)
            kind = PathRefused if prepared.retry else ConfigError
            raise kind(first).with_facts(**(prepared.facts or self._volume_facts()))

    def _has_vpn_resolver(self) -> bool:
        """Return whether a VPN client may have written its own resolver into resolv.conf."""
        state = self._state
        client = vpn_client.client_of(state.pod)
        is_starting = state.start_unconfirmed or f"container {client}" in state.busy
        return bool(client) and (is_starting or state.running(client) is not None)

    def _volume_facts(self) -> dict[str, str]:
        """Return the cause "Share" if a volume that cannot be mounted is on a granted share, and
        "Disk" if it is another hostPath. It is "Folder" for a folder that is gone or closed."""
        from edgek.controllers.claims import folders
        from edgek.storage.local import shares

        pod, grants = self._state.pod, self._deps.grants.of("share")
        for volume in pod.spec.volumes:
            has_problem = isinstance(self._state.claims.get(volume.name), str)
            if has_problem and shares.is_on_share(pod, volume, grants, self._deps.snapshot):
                return {"cause": "Share"}
            if has_problem and volume.host_path is not None:
                return {"cause": "Disk"}
            if has_problem and folders.is_out_of_reach(pod, volume, self._deps.snapshot):
                return {"cause": "Folder"}
        return {}

    def _require_changes(self) -> None:
        """A pod can reach its node before the change that it was created for."""
        pod, snapshot = self._state.pod, self._deps.snapshot
        top = top_workload(pod, snapshot)
        if not isinstance(top, Workload) or self._state.observed.containers:
            return
        if hosts.may_lack_news(snapshot) and update_of(top):
            from edgek.projects.updates.records import saved_config

            if saved_config.may_lack_copies(pod, top, snapshot):
                raise Unavailable("waiting for this host to receive the saved values, if any")
        is_stamped = restarts.STAMP in pod.metadata.annotations
        if is_stamped and (late := " and ".join(restarts.not_received(top, snapshot.find))):
            raise Unavailable(f"waiting for this host to receive the change of {late}")

    def _with_account(self, objects: Sources) -> tuple[Pod, Sources]:
        """Add the pod's tokens. Raises ConfigError if a new pod's ServiceAccount is missing."""
        state, pod = self._state, self._state.pod
        account, name = accounts.account_of(pod, self._deps.snapshot), pod.spec.service_account_name
        if name and account is None and not state.observed.containers:
            remedy = f"kubectl create serviceaccount {name} -n {state.key.namespace}"
            raise ObjectMissing("serviceaccount", name, f"create it with `{remedy}`")
        if not accounts.has_token(pod, account):
            return pod, objects
        from edgek.pods import service_account  # Most nodes never need it.

        if not state.refreshes_tokens:
            state.refreshes_tokens = True
            self._context.background(service_account.keep_fresh, pod, self._refresh_tokens)
        return service_account.with_tokens(pod, objects, self._deps)

    def _refresh_tokens(self) -> None:
        self._state.blocked.pop("prepare", None)
        self._state.refresh_volumes()
        self._context.wake()

    async def _claims(self, *, first: bool = False) -> Mapping[str, MountSource | str]:
        state = self._state
        claims = await self._deps.claims.sources(state.pod, self._protected, first=first)
        return {**claims, **state.inputs}

    async def _protected(self) -> Protected:
        from edgek.pods.host import host_mounts  # Many nodes never need it.

        return await host_mounts.protected(self._deps)

    def _folders(self) -> Folders | None:
        if not (granted := self._deps.grants.of("folder")):
            return None
        from edgek.host.mounts.folders import Folders

        return Folders(granted)

    async def _check_image(self, action: CheckImage) -> None:
        state = self._state
        known = credentials_for(action.image, self._pull_secrets())

        def event(type_: str, reason: str, message: str) -> None:
            """The container's status also shows where the image comes from, except on a retry."""
            self._context.event(type_, reason, message)
            if reason == COPYING or (reason == "Pulling" and first):
                now = trio.current_time()
                state.blocked[action.target] = WaitingReason("ContainerCreating", message, now)
                self._context.wake()

        first = action.target not in state.failures and not state.observed.containers
        image, top = None, top_workload(state.pod, self._deps.snapshot)
        kinds = WORKLOADS.values() if isinstance(top, Job) else ()  # It may be one's migration.
        others = (w for cls in kinds for w in self._deps.snapshot.list(cls, state.key.namespace))
        is_stamped = digests.STAMP in state.pod.metadata.annotations
        if is_stamped or (top and any(map(digests.has_record, (top, *others)))):
            from edgek.pods.versions import pinned

            image = await pinned.ensure(state.pod, top, action.image, self._deps, event, known)
        if image is None and top is not None and GOOD_IMAGES + OWN in top.metadata.annotations:
            from edgek.pods.versions import kept

            image = await kept.ensure(state.pod, action, self._deps, event, known)
        image = image or await self._image_by_name(action, event, known)
        if image.health is None and options.HEALTHCHECK in state.pod.metadata.annotations:
            from edgek.pods.probes.health import with_check

            image = await with_check(image, self._deps.runtime, partial(event, "Warning", "Failed"))
        state.images[action.image] = image

    async def _image_by_name(
        self, action: CheckImage, event: EmitEvent, known: Sequence[Credentials]
    ) -> Image:
        """Return the image that the name means now, or the earlier one if that was undone."""
        deps = self._deps
        image = await deps.images.ensure(action.image, action.policy, event, known)
        if not self._has_history():
            return image
        from edgek.pods.versions import gate

        version = gate.version_of(action.image, image.id, deps)
        return await gate.in_place_of(self._state.pod, version, deps, event, known) or image

    def _has_history(self) -> bool:
        """Return whether the pod's project takes restore points."""
        return self._deps.snapshot.has(ProjectHistory, self._state.key.namespace)

    def _pull_secrets(self) -> list[Secret]:
        """Return the pull secrets that exist. Missing ones only cause an Event, as in kubelet."""
        state = self._state
        names = accounts.pull_secret_names(state.pod, self._deps.snapshot)
        found = {name: state.objects.secret(state.key.namespace, name) for name in names}
        lost = [name for name, secret in found.items() if secret is None]
        if lost:
            message = f"Unable to retrieve some image pull secrets ({', '.join(lost)}); "
            message += "attempting to pull the image may not succeed."
            self._context.event("Warning", "FailedToRetrieveImagePullSecret", message)
        return [secret for secret in found.values() if secret is not None]

    async def _turn_into_back_off(self, target: str) -> None:
        """Replace ErrImagePull by ImagePullBackOff after a moment, as kubelet does."""
        state = self._state
        shown = state.blocked.get(target)
        await trio.sleep(ERR_SHOWN_S)
        if shown is not None and state.blocked.get(target) is shown:
            waits = f'Back-off pulling image "{target.removeprefix("image ")}"'
            message = f"{waits}: {shown.message}"
            state.blocked[target] = evolve(shown, reason="ImagePullBackOff", message=message)
            self._context.event("Normal", "BackOff", waits)
            self._context.event("Warning", "Failed", "Error: ImagePullBackOff")
            self._context.wake()

    def _pull_delay_s(self, failures: int) -> float:
        first_s = self._deps.backoff.restart_backoff_s
        return backoff_s(failures, first_s, self._deps.config.pull_backoff_max_s)

    # --- containers --------------------------------------------------------------------------

    async def _create_container(self, action: CreateContainer) -> None:
        state, deps = self._state, self._deps
        spec = state.spec(action.name)
        assert spec is not None
        sandbox, prepared = state.observed.sandbox, state.prepared
        image = state.images.get(action.image)
        if sandbox is None or prepared is None or image is None:
            return  # the state changed since planning; the next plan will retry
        if action.attempt and await self._claims() != state.claims:
            state.refresh_volumes()  # a disk has gone since the last start
            return
        require_grants(state.pod, deps)
        more = self._options(spec, image)
        image = evolve(image, user=more.get("user", image.user))
        user, ids = user_of(state.pod, spec, image), ids_of(pause_pid(deps.config))
        verify_ids(state.pod, user, ids)
        env = self._environment(spec)
        if self._has_history():
            from edgek.pods.versions import gate

            await gate.admit(state.pod, spec.name, action.image, image, deps)
        await self._note_values(spec)
        mounts = await self._bind_mounts(spec, prepared, env, user)
        is_first = not action.attempt or sandbox.before_reboot
        mounts += await self._features_mount(spec, prepared, first=is_first)
        inputs = await self._inputs(action, spec, sandbox, image, env, mounts, ids)
        await self._check_access(spec, user, mounts, inputs)
        request = more | payload.container_payload(
            state.pod, spec, action.kind, action.attempt, action.crashes, inputs
        )
        made_of: MadeOf = ()
        why = ""
        if keeps_containers(state.pod):
            from edgek.pods.options import reuse

            made_of = reuse.made_of(state, spec, inputs, deps.snapshot)
            old = state.container(action.reuse)
            if old is not None and not (why := reuse.why_not(old, made_of)):
                await self._reuse(old, action, made_of)
                await self._give_volumes(old.id, mounts, user)
                return
        id = await self._create(action, spec, request, inputs, made_of)
        if why:
            lost = "so its files outside volumes are gone"
            message = f"Container {spec.name} was created anew because {why}, {lost}"
            self._context.event("Warning", "Recreated", message)
        pulls_once = options.RESTART in state.pod.metadata.annotations
        if spec.image_pull_policy == "Always" and not pulls_once:  # the next attempt pulls again
            state.images.pop(action.image, None)
        self._context.event("Normal", "Created", f"Created container {action.name}")
        await self._give_volumes(id, mounts, user)

    async def _create(
        self,
        action: CreateContainer,
        spec: Container,
        request: Mapping[str, Any],
        inputs: payload.ContainerInputs,
        made_of: MadeOf,
    ) -> str:
        """Make the container's files, have Podman create it, and return its id."""
        state, runtime = self._state, self._deps.runtime
        await self._write(partial(state.files.make, action.name, action.attempt))
        if not inputs.keeps_log:
            await self._write(inputs.log_path.touch)  # Its readers get an empty log.
        if state.failures.get(action.target, 0) >= REFUSALS_MAX:
            await runtime.remove_container(request["name"])
        id = await runtime.create_container(request)
        old = state.observed.newest(action.name) if made_of else None
        if old is not None and old.phase is Phase.CREATED:
            state.replace(old := adopt.interrupted(old, time.time()))
        new = ObservedContainer(
            id=id,
            name=action.name,
            kind=action.kind,
            attempt=action.attempt,
            crashes=action.crashes,
            sandbox=inputs.sandbox,
            image=action.image,
            image_id=inputs.image.id,
            stop_signal=inputs.stop_signal,
            health=inputs.image.health or "",
            unenforced=payload.unenforced(spec, inputs.controllers),
            since=trio.current_time(),
            is_prepared=True,
            earlier=old and evolve(old, earlier=None),
            made_of=made_of,
        )
        state.replace(new)
        if made_of:
            await self._record(new)
        return id

    async def _reuse(self, old: ObservedContainer, action: CreateContainer, made: MadeOf) -> None:
        """Make a container ready to start again. After a power cut, its attempt goes on."""
        state = self._state
        log_from = await self._write(partial(state.files.make_again, old))
        new = evolve(old, is_prepared=True, made_of=made)
        if old.phase is Phase.EXITED:
            new = runs.next_of(new, action.crashes, log_from, trio.current_time())
        await self._record(new)
        if old.phase is Phase.EXITED:
            await self._write(partial(state.files.forget_attempt, old))
        state.confirmed.discard(old.id)
        state.signalled.pop(old.id, None)
        state.replace(new)

    async def _record(self, c: ObservedContainer) -> None:
        with suppress(OSError):  # It starts on a full disk too.
            await self._write(partial(runs.write, self._state.files.record(c), c))

    async def _features_mount(
        self, spec: Container, prepared: Prepared, *, first: bool
    ) -> tuple[Mount, ...]:
        """Return the mount of the file with its volumes' features, if the container asks for it.
        The mount is read-only."""
        pod, mounts = self._state.pod, prepared.mounts.get(spec.name, ())
        asking = options.listed(pod.metadata.annotations, options.VOLUME_FEATURES)
        if spec.name not in asking or any(m.destination == options.FEATURES_FILE for m in mounts):
            return ()
        text = await self._deps.claims.features(pod, spec, mounts, first=first)
        place = await self._write(partial(self._state.files.write_features, spec.name, text))
        return (Mount(options.FEATURES_FILE, place, True),)

    async def _inputs(
        self,
        action: CreateContainer,
        spec: Container,
        sandbox: Sandbox,
        image: Image,
        env: Mapping[str, str],
        mounts: Sequence[Mount],
        ids: Ids | None,
    ) -> payload.ContainerInputs:
        """Take the container's devices, and return what Podman needs."""
        state, deps = self._state, self._deps
        log_path, termination_file = state.files.paths(action.name, action.attempt)
        keeps_log = spec.name not in options.listed(state.pod.metadata.annotations, options.NO_LOG)
        signal_name = self._lifecycle.spec(action.name).stop_signal
        stop_signal = responses.stop_signal(signal_name) if signal_name else image.stop_signal
        held = deps.devices.take(state.uid, spec.name, classes(spec))
        bound, plain = self._devices.mounts(spec, held, mounts)
        plain += await self._visible_gpus(spec, env.get("NVIDIA_VISIBLE_DEVICES", image.gpus))
        if deps.devices.specs is not None:
            deps.devices.specs.verify(name for name in plain if not name.startswith("/"))
        info = deps.runtime_info.info
        return payload.ContainerInputs(
            cluster=deps.cluster,
            sandbox=sandbox.id,
            address=state.address,
            image=image,
            stop_signal=stop_signal,
            env=env,
            mounts=(*mounts, *bound),
            log_path=log_path,
            log_bytes_max=deps.config.container_log_bytes_max,
            keeps_log=keeps_log,
            origin=state.origin.label if state.origin else "",
            termination_file=termination_file,
            controllers=deps.runtime_info.controllers,
            is_cgroup_v2=info is not None and info.is_cgroup_v2,
            makes_cgroups=info is not None and info.makes_cgroups,
            devices=plain,
            held=held,
            target=self._target(spec),
            cgroup_parent=self._cgroup_parent(spec.name),
            pids_max=deps.config.container_pids_max,
            allowed=Allowed(bool(deps.grants.of(PRIVILEGED)), deps.config.state_dir / "seccomp"),
            fenced=state.identity if state.fenced else "",
            ids=ids,
            shm=deps.runtime_info.shm_of(sandbox.infra_id),
        )

    def _cgroup_parent(self, name: str) -> str:
        pod = self._state.pod
        if not pod.spec.host_pid and name != vpn_client.client_of(pod):
            return ""
        from edgek.pods.host import monitoring

        parent = monitoring.cgroup_parent(self._deps)
        if parent is None and pod.spec.host_pid:
            raise ConfigError(
                "a hostPID container needs cgroup v2; run `edgek doctor` on this node"
            )
        return parent or ""

    async def _check_access(
        self, spec: Container, user: User, mounts: Sequence[Mount], inputs: payload.ContainerInputs
    ) -> None:
        """Report the host paths and devices that the container's user cannot open."""
        state, deps, ids, env = self._state, self._deps, inputs.ids, inputs.env
        if ids is None:
            return
        if any(mount.host_path for mount in mounts):
            pod, top = state.pod, top_workload(state.pod, deps.snapshot)
            found = hostpath_advice.warnings(pod, spec, user, ids, state.claims, mounts, env, top)
            for message in await self._write(lambda: list(found)):
                self._context.event("Warning", "HostPathNotAccessible", message)
        if inputs.held or any(mount.host_path for mount in mounts):
            find = partial(closed_devices, state.pod, spec, user, ids, inputs.devices, deps.devices)
            state.closed_devices[spec.name] = await self._write(find)

    def _options(self, spec: Container, image: Image) -> dict[str, Any]:
        """Return the fields of the creation request that the pod's annotations ask for."""
        pod = self._state.pod
        is_compose = options.COMPOSE_SERVICE in pod.metadata.labels
        if not is_compose and options.FORMS.keys().isdisjoint(pod.metadata.annotations):
            return {}
        from edgek.pods.options import container

        more, lost = container.image_volumes(spec, image) if is_compose else ({}, [])
        if lost and spec.name not in self._state.unkept:
            self._context.event("Warning", "ImageVolumeNotKept", unkept_message(spec.name, lost))
        self._state.unkept[spec.name] = lost
        return more | container.settings(pod, spec.name, self._deps, self._context.event)

    async def _visible_gpus(self, spec: Container, visible: str) -> Sequence[str]:
        """Return the GPUs that a container without a limit on them gets by its runtime class."""
        name, deps = self._state.pod.spec.runtime_class_name, self._deps
        if not name or classes(spec).get(NVIDIA_GPU):
            return ()
        from edgek.pods.host.runtime_class import visible_gpus

        runtime = (await deps.runtime.info()).oci_runtime
        gpus = deps.devices.of_specs.get(NVIDIA_GPU, ())
        return visible_gpus(name, deps.snapshot, runtime, gpus, visible)

    async def _give_volumes(self, id: str, mounts: tuple[Mount, ...], user: User) -> None:
        places = [mount for mount in mounts if mount.provisioned and not mount.read_only]
        uid = user.uid
        if places and uid is None:
            uid = await self._deps.runtime.uid_of(id, user.name)
        if places and uid:
            await self._deps.claims.give(places, uid)

    async def _note_values(self, spec: Container) -> None:
        state = self._state
        if any(references.of_pod(state.pod.spec)):
            from edgek.host.mounts import staleness

            taken = staleness.digests(state.pod, spec, state.objects.find)
            await self._write(partial(staleness.note, state.files.values(), spec.name, taken))

    def _environment(self, spec: Container) -> Mapping[str, str]:
        state, deps = self._state, self._deps
        return resolve_env(
            state.pod,
            spec,
            state.objects.configmap,
            state.objects.secret,
            pod_ips=state.addresses,
            host_ip=deps.host_ip(),
            node_name=deps.config.node_name,
            allocatable=deps.allocatable,
            links=self._links(),
        )

    def _links(self) -> Mapping[str, str]:
        """Return the variables of the API's Service and, if the pod asks, of its namespace's."""
        pod, snapshot, config = self._state.pod, self._deps.snapshot, self._deps.config
        everything = pod.spec.enable_service_links
        if not everything and not accounts.has_token(pod, accounts.account_of(pod, snapshot)):
            return {}
        from edgek.host.mounts.variables.service_links import link_variables

        services = snapshot.list(Service, pod.key.namespace) if everything else ()
        return link_variables((*services, accounts.api_service(config.dns_address)))

    async def _bind_mounts(
        self, spec: Container, prepared: Prepared, env: Mapping[str, str], user: User | None
    ) -> tuple[Mount, ...]:
        config, mounts = self._deps.config, prepared.mounts.get(spec.name, ())
        mounts = tuple(map(self._devices.redirected, mounts))
        protected = None
        if any(mount.host_path or mount.own for mount in mounts):
            from edgek.pods.host import monitoring

            mounts = monitoring.with_log_files(mounts, self._deps)
            protected = await self._protected()
        bound = await bind_sub_paths(
            mounts,
            env,
            config,
            self._state.uid,
            spec.name,
            self._deps.root,
            protected,
            folders.sharing(user.uid, env) if user and (folders := self._folders()) else None,
        )
        if user is not None and any(mount.host_path for mount in mounts):
            from edgek.pods.host import unwritable

            found = await unwritable.find(spec.name, mounts, user, env, self._deps)
            self._state.unwritable[spec.name] = found
        return bound

    async def _bind_again(self, c: ObservedContainer) -> None:
        """Provide the container's subPaths, pins and features again, which a reboot removed."""
        spec, prepared = self._state.spec(c.name), self._state.prepared
        if spec is None or prepared is None:
            return
        await self._features_mount(spec, prepared, first=True)
        if any(m.part is not None or m.host_path for m in prepared.mounts.get(c.name, ())):
            has_finding = get_condition(self._state.pod.status.conditions, FOLDERS_WRITABLE)
            needs_user = self._folders() or has_finding  # The reboot may have cured it.
            image = await self._deps.runtime.image(c.image_id) if needs_user else None
            named = options.user_named(self._state.pod.metadata.annotations, c.name)
            image = image and evolve(image, user=named or image.user)
            user = user_of(self._state.pod, spec, image) if image else None
            await self._bind_mounts(spec, prepared, self._environment(spec), user)

    async def _start_container(self, action: StartContainer) -> None:
        state = self._state
        c = state.container(action.id)
        assert c is not None
        if state.prepared is None:
            return  # the volumes changed since planning; the next plan will retry
        mounts = state.prepared.mounts.get(c.name, ())
        if c.started_at:  # it ran before a reboot
            if not c.is_prepared and self._devices.must_be_created_again(c.name):
                state.replace(adopt.interrupted(c, time.time()))
                return
            await self._write(partial(state.files.forget_cut_off, c))
            if not c.is_prepared:
                await self._bind_again(c)
        elif options.FILL_VOLUMES in state.pod.metadata.annotations:
            from edgek.pods.options.container import fill_volumes

            if (spec := state.spec(c.name)) is None:
                return
            await fill_volumes(state.pod, spec, c.id, mounts, self._deps)
        if c.name in adopt.run_once(state.pod) or state.pod.spec.results:
            await self._note_start(c)
        try:
            if places := [m.destination for m in mounts if m.read_only and m.may_hold_disks]:
                from edgek.pods.host import read_only

                await read_only.before_start(c.id, places, self._deps)
            if state.fenced and not self._may_start():
                return  # the lease was lost since planning; the next plan waits for it
            if client := state.first_client:
                await client.connect(await self._deps.runtime.init(action.id))
            if state.awaits_client():
                return  # its client has given up since planning
            pid = await self._deps.runtime.start(action.id)
        except RuntimeFailed as error:
            # Remove the container id, so that repeated failures are counted in one Event.
            message = error.message.removeprefix(f"start container {action.id[:12]}: ")
            # As in Kubernetes, this counts as an attempt that crashed at once.
            self._context.event("Warning", "Failed", f"Error: start container {c.name}: {message}")
            now = time.time()
            if c.made_of:
                state.needs_listing = True  # It may have been removed outside edgek.
            state.replace(
                evolve(
                    c,
                    phase=Phase.EXITED,
                    exit_code=START_ERROR_EXIT,
                    reason="StartError",
                    message=message[:MESSAGE_CHARS_MAX],
                    finished_at=now,
                    since=trio.current_time(),
                )
            )
            return
        c = evolve(
            c, phase=Phase.RUNNING, pid=pid, started_at=time.time(), since=trio.current_time()
        )
        state.replace(self._lifecycle.with_post_start(c))
        self._context.event("Normal", "Started", f"Started container {c.name}")

    async def _note_start(self, c: ObservedContainer) -> None:
        try:
            await self._write(partial(self._state.files.note_start, c))
        except OSError as error:
            way = "Repair" if error.errno == errno.EROFS else "Free space on"
            raise Unavailable(
                f"cannot record the start of container {c.name}: {error}. It waits, because a "
                f"power cut could otherwise make it run twice. {way} that disk of node "
                f"{self._deps.config.node_name}"
            ) from error

    def _may_start(self) -> bool:
        """Return whether the lease is held right now, and if so write the pod's token file.

        The token cannot be an environment variable: the environment is fixed when the container is
        created, and the fencer must know the container before the lease is acquired."""
        leases, state = self._deps.leases, self._state
        token = leases.token(state.uid) if leases is not None else None
        if token is None:
            return False
        write_token(self._deps.config, state.uid, token)
        return True

    def _target(self, spec: Container) -> str:
        name = spec.target_container_name if isinstance(spec, EphemeralContainer) else None
        if not name or self._state.pod.spec.share_process_namespace:
            return ""
        running = self._state.running(name)
        if running is None:
            raise ConfigError(f"unable to find target container {name}: it is not running")
        return running.id

    async def _remove_container(self, action: RemoveContainer) -> None:
        state = self._state
        await self._deps.runtime.remove_container(action.id)
        c = state.container(action.id)
        if c is not None:
            left = tuple(k for k in state.observed.containers if k.id != action.id)
            state.observed = evolve(state.observed, containers=left)
            await self._write(partial(state.files.remove, c))

    async def _write(self, do: Callable[[], T]) -> T:
        """Do file I/O in a thread, because a busy disk can block it."""
        return await trio.to_thread.run_sync(do, limiter=self._deps.writers)


_EVENTS = {
    "sandbox": "FailedCreatePodSandBox",
    "prepare": "FailedMount",
    "address": "FailedAddress",
}


def _from_thread(root: RootWork | None) -> Root | None:
    """Wrap `root.ask` so that a trio worker thread can call it."""
    if root is None:
        return None
    ask = root.ask
    return lambda requests: trio.from_thread.run(ask, requests)


def _reason(target: str, of_container: str = "CreateContainerError") -> str:
    return of_container if target.startswith("container") else "ContainerCreating"
