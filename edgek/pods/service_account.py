"""Gives one pod its ServiceAccount tokens, and keeps them fresh.

It is imported only for a pod that has a token. The tokens are projected files on tmpfs, so a
refresh is atomic and writes neither to a disk nor to the store.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable

import trio
from attrs import evolve

from edgek.api.container import Container, ObjectFieldSelector, VolumeMount
from edgek.api.core import ConfigMap
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.defaults import TOKEN_LIFETIME_S
from edgek.api.podspec.references import ROOT_CA
from edgek.api.volume import (
    ConfigMapProjection,
    DownwardAPIProjection,
    DownwardAPIVolumeFile,
    ProjectedVolumeSource,
    ServiceAccountTokenProjection,
    Volume,
    VolumeProjection,
)
from edgek.cluster.accounts import account_of, automounts
from edgek.cluster.security import authority, nodekey, trust
from edgek.controllers.access import tokens
from edgek.errors import ObjectMissing
from edgek.host.mounts.contents import Sources
from edgek.pods.dependencies import Dependencies
from edgek.util.tasks import clock_jump

log = logging.getLogger(__name__)

MOUNT_PATH = "/var/run/secrets/kubernetes.io/serviceaccount"
_NAMESPACE = DownwardAPIVolumeFile(
    path="namespace", field_ref=ObjectFieldSelector(field_path="metadata.namespace")
)
_VOLUME = Volume(
    name="kube-api-access.",  # No volume of a manifest can have this name.
    projected=ProjectedVolumeSource(
        sources=(
            VolumeProjection(service_account_token=ServiceAccountTokenProjection(path="token")),
            VolumeProjection(config_map=ConfigMapProjection(name=ROOT_CA)),
            VolumeProjection(downward_api=DownwardAPIProjection(items=(_NAMESPACE,))),
        )
    ),
)


def with_tokens(pod: Pod, sources: Sources, deps: Dependencies) -> tuple[Pod, Sources]:
    """Return the pod with the usual token volume, if it gets one, and sources that can fill it."""
    account = ObjectKey("ServiceAccount", pod.key.namespace, pod.spec.account_name)
    uid = tokens.account_uid(deps.store, account.namespace, account.name)
    signer = tokens.Signer(deps.config.node_name, nodekey.ensure(deps.config.state_dir))
    folder = deps.config.state_dir / trust.FOLDER
    authority.ensure(folder, deps.cluster)
    root_ca = ConfigMap(data={"ca.crt": authority.load(folder).certificate.decode()})

    def configmap(namespace: str, name: str) -> ConfigMap | None:
        return root_ca if name == ROOT_CA else sources.configmaps(namespace, name)

    def token(source: ServiceAccountTokenProjection) -> str:
        if uid is None:
            raise ObjectMissing("serviceaccount", account.name)
        return tokens.issue(
            signer,
            account,
            uid,
            now=time.time(),
            lifetime_s=_lifetime_s(source),
            audiences=(source.audience,) if source.audience else (),
            bound=(pod.key, pod.metadata.uid or ""),
        )

    mounted = _with_volume(pod) if automounts(pod, account_of(pod, deps.snapshot)) else pod
    return mounted, evolve(sources, configmaps=configmap, token=token)


async def keep_fresh(pod: Pod, refresh: Callable[[], None]) -> None:
    """Call `refresh` at half of the shortest lifetime, and when the clock is set, until cancelled.

    A board that boots in 1970 has issued tokens that expire as soon as it learns the time."""
    lifetimes = (TOKEN_LIFETIME_S, *map(_lifetime_s, pod.spec.projected_tokens))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_follow_clock, refresh)
        while True:
            await trio.sleep(min(lifetimes) / 2)
            refresh()


async def _follow_clock(refresh: Callable[[], None]) -> None:
    try:
        await clock_jump.run(refresh)
    except OSError as error:
        log.warning("tokens.clock_unwatched error=%s", error)


def _lifetime_s(source: ServiceAccountTokenProjection) -> int:
    return source.expiration_seconds or TOKEN_LIFETIME_S


def _with_volume(pod: Pod) -> Pod:
    spec = evolve(
        pod.spec,
        volumes=(*pod.spec.volumes, _VOLUME),
        containers=tuple(map(_with_mount, pod.spec.containers)),
        init_containers=tuple(map(_with_mount, pod.spec.init_containers)),
        ephemeral_containers=tuple(map(_with_mount, pod.spec.ephemeral_containers)),
    )
    return evolve(pod, spec=spec)


def _with_mount[C: Container](container: C) -> C:
    """A container's own mount at the usual path takes precedence."""
    if any(m.mount_path.rstrip("/") == MOUNT_PATH for m in container.volume_mounts):
        return container
    mount = VolumeMount(name=_VOLUME.name, mount_path=MOUNT_PATH)
    return evolve(container, volume_mounts=(*container.volume_mounts, mount))
