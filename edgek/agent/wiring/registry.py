"""The controllers of every kind that has any, and when they start.

They are imported when they are built, so that a kind without objects costs no memory.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pkgutil import resolve_name

from edgek.agent.wiring import core
from edgek.agent.wiring.host import Host
from edgek.api.apps import Deployment
from edgek.api.kinds.replicationcontroller import ReplicationController
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.meta import Object
from edgek.api.registry import KINDS
from edgek.api.workload import WORKLOADS
from edgek.controllers.lifecycle import gc
from edgek.controllers.partition import home
from edgek.controllers.runtime.disruptions import TRACKING
from edgek.controllers.runtime.types import Controller
from edgek.controllers.scheduler.placement import suitable_nodes
from edgek.controllers.workloads import deployment, replicaset
from edgek.projects.updates.controller import with_updates
from edgek.util.classes import frozen

Build = Callable[[Host], Iterable[Controller]]


@frozen
class KindControllers:
    """A kind's controllers start with the first object of the kind or of `also_for`, or the first
    pod that has `finalizer`."""

    build: Build
    at_start: bool = False  # They start with the agent, and its status always lists them.
    finalizer: str = ""  # one that they must remove from pods
    also_for: tuple[type[Object], ...] = ()  # other kinds whose objects they look after
    for_part_time: bool = False  # They also start with the first part-time host.


def _constant(path: str) -> Build:
    """`path` is "module:NAME" below `edgek`, and names a controller."""
    return lambda host: [resolve_name(f"edgek.{path}")]


def _made(module: str, updating: str = "") -> Build:
    """The module's `make` takes this node's name. `updating` is a kind whose updates it runs."""

    def build(host: Host) -> Iterable[Controller]:
        node = host.config.node_name
        made = resolve_name(f"edgek.controllers.{module}:make")(node)
        return [with_updates(made, WORKLOADS[updating], node) if updating else made]

    return build


def _wired(path: str) -> Build:
    """`path` is "module:NAME" in this package, and names a function that builds them."""
    return lambda host: resolve_name(f"{__package__}.{path}")(host)


def _homes(kind: str) -> Build:
    return lambda host: [home.controller(KINDS.by_name[kind].cls, host.config.node_name)]


def _deployments(host: Host) -> Iterable[Controller]:
    return [with_updates(deployment.CONTROLLER, Deployment, host.config.node_name)]


def _cron_jobs(host: Host) -> Iterable[Controller]:
    from edgek.controllers.jobs import cronjob  # Only a cluster with CronJobs loads it.

    return [cronjob.make(host.config.node_name, suitable_nodes)]


def _replication_controllers(host: Host) -> Iterable[Controller]:
    return [replicaset.make(host.config.node_name, ReplicationController, workers=1)]


CONTROLLERS = {
    "Node": KindControllers(core.of_nodes, at_start=True),
    "PersistentVolume": KindControllers(_made("storage.volume")),
    "PersistentVolumeClaim": KindControllers(_made("storage.claim")),
    "ReplicaPolicy": KindControllers(_made("replica_policy")),
    "ResourceQuota": KindControllers(_constant("controllers.workloads.quota:CONTROLLER")),
    "Pod": KindControllers(core.of_pods, at_start=True),
    "Service": KindControllers(core.of_services, at_start=True),
    "ReplicaSet": KindControllers(_made("workloads.replicaset"), at_start=True),
    "ReplicationController": KindControllers(_replication_controllers),
    "Deployment": KindControllers(_deployments, at_start=True),
    "StatefulSet": KindControllers(_made("workloads.statefulset", updating="StatefulSet")),
    "Job": KindControllers(_made("jobs.job"), finalizer=TRACKING),
    "CronJob": KindControllers(_cron_jobs),
    "DaemonSet": KindControllers(_made("workloads.daemonset", updating="DaemonSet")),
    "ClusterIssuer": KindControllers(_wired("certificates:of_cluster_issuers")),
    "Issuer": KindControllers(_wired("certificates:of_issuers")),
    "Certificate": KindControllers(_wired("certificates:of_certificates")),
    "GatewayClass": KindControllers(_constant("controllers.networking.gateway:CLASSES")),
    "BackendTLSPolicy": KindControllers(_constant("controllers.networking.gateway:POLICIES")),
    "Gateway": KindControllers(_constant("controllers.networking.gateway:GATEWAYS")),
    "HTTPRoute": KindControllers(_constant("controllers.networking.gateway:ROUTES")),
    "Ingress": KindControllers(
        _constant("controllers.networking.ingress:CONTROLLER"), at_start=True
    ),
    "BackupSchedule": KindControllers(_homes("BackupSchedule")),
    "GitSource": KindControllers(_homes("GitSource")),
    "Notifier": KindControllers(_constant("status.notifications.status:CONTROLLER")),
    "Namespace": KindControllers(
        _constant("controllers.lifecycle.namespace:CONTROLLER"), at_start=True
    ),
    "Member": KindControllers(core.of_members, at_start=True),
    "EndpointSlice": KindControllers(
        _constant("controllers.networking.endpoints:CONTROLLER"), at_start=True
    ),
    "Endpoints": KindControllers(_constant("controllers.networking.mirroring:CONTROLLER")),
    "PodDisruptionBudget": KindControllers(
        _constant("controllers.disruption:CONTROLLER"), at_start=True
    ),
    "WorkloadPolicy": KindControllers(
        _wired("policies:of_policies"), also_for=(ProjectHistory,), for_part_time=True
    ),
}


def controllers(host: Host, *, defer: bool = False) -> tuple[Controller, ...]:
    """Build this host's controllers, or with `defer` only those that start with the agent.

    A witness has no Node and only looks after its Member.
    """
    if host.config.witness:
        return tuple(core.of_members(host))
    entries = (entry for entry in CONTROLLERS.values() if entry.at_start or not defer)
    return (*(made for entry in entries for made in entry.build(host)), gc.CONTROLLER)
