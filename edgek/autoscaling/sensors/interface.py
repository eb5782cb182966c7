"""What a sensor module provides, and what it may use.

A module has a function `reader(spec, environment) -> Reader`, which does no I/O. It gets the
innermost typed shape that describes its source, such as `RedisQueue`. The loop imports the module
on first use, calls `read` about once a second under a deadline, and checks that the value is finite
and not negative. After an error or a timeout it closes the reader and makes a new one.

    source                          module          value
    queueDepth.redis                redis           items
    queueDepth.rabbitmq             rabbitmq        items
    queueDepth.nats                 nats            items
    queueDepth.http                 http_json       items
    openConnections                 connections     connections on all nodes
    requestRate, responseLatency    ingress or      requests per second on all nodes or pods;
      (these get the whole sensor)  histogram       seconds at the quantile, 0 without requests
    metric (the whole sensor)       metric          the sum over the ready pods
    cpu, memory (the name as text)  resources       cores or bytes, summed over the ready pods
    schedule                        schedule        replicas
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Protocol

from edgek.api.container import SecretKeySelector
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.config import Config
from edgek.errors import Unavailable
from edgek.util.classes import frozen


class SensorError(Unavailable):
    """A sensor has no reading. The message names the cause and never holds a credential."""


@frozen
class Reading:
    value: float
    partial: str = ""  # what is missing from it, if anything; a partial reading can only scale up
    pods: int | None = None  # the number of pods that were measured, for a sum over pods
    silent: tuple[str, ...] = ()  # the nodes whose answers are missing from it


class Agent(Protocol):
    """What `async def measure(agent)` in a sensor's module may use. It returns JSON data."""

    config: Config
    cache: Any  # cache.cache.Cache
    report: Any  # agent.report.Report, which holds the dataplane and the pod manager


class Reader(Protocol):
    async def read(self) -> Reading | None:
        """Return None if there is no value yet, as when a rate begins. Raises SensorError."""
        ...

    async def aclose(self) -> None:
        """Close what the reader keeps open. By default there is nothing."""
        return


class Environment(Protocol):
    """Everything is looked up in the Autoscaler's own namespace."""

    @property
    def namespace(self) -> str: ...
    @property
    def snapshot(self) -> Snapshot: ...
    def now(self) -> float:
        """Return the wall-clock time."""
        ...

    def pods(self) -> tuple[Pod, ...]:
        """Return the target's ready pods on reachable nodes."""
        ...

    def address(self, service: str, port: int) -> tuple[str, int]:
        """Return the address and port of a ready endpoint of the Service. Raises SensorError."""
        ...

    def secret(self, key: SecretKeySelector) -> str:
        """Raises SensorError if the Secret or its key is missing."""
        ...

    async def ask_nodes(self, topic: str) -> tuple[Mapping[str, Any], tuple[str, ...]]:
        """Return each node's measurement by node name, and the nodes that did not answer.

        The answers come from `measure` in the module named `topic`, and are shared by all readers
        that ask within the same second.
        """
        ...
