"""The agent's part of `edgek status`: store, runtime, network, controllers and dropped files.

The document is built on request from the statistics that each component keeps. A component that has
not started yet is omitted.
"""

from __future__ import annotations

from typing import Any

from attrs import asdict, define, has

from edgek import __version__
from edgek.agent.clustering import Clustering
from edgek.agent.leases import Leases
from edgek.api.machinery.fields import camel
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import hosts
from edgek.cluster.cache.cache import Cache
from edgek.cluster.replication.backlog import Behind
from edgek.cluster.store.api import Store
from edgek.controllers.nodes import disk_pressure
from edgek.controllers.runtime.task import Runtime
from edgek.host.facts.health import HealthRegistry
from edgek.network.dns.task import DnsServer
from edgek.network.nftables.dataplane import Dataplane
from edgek.pods.interface import Pods
from edgek.sources.filedrop.task import FileDrop

_BEHIND = {
    Behind.JOINING: (
        "this host is catching up after joining, and runs nothing until a member has sent it all "
        "objects. If that does not end, bring back or remove those that `edgek members` shows dead"
    ),
    Behind.REPLAYING: (
        "this host is catching up with the changes that it missed. Its pods keep running, and "
        "it begins nothing until it has them all"
    ),
}


@define
class StatusReport:
    """Builds the status document. The daemon sets each component's field when it has started."""

    store: Store
    cache: Cache
    health_registry: HealthRegistry
    witness: bool = False
    cluster: Clustering | None = None
    fencing: Leases | None = None
    controllers: Runtime | None = None
    dataplane: Dataplane | None = None
    dns: DnsServer | None = None
    pods: Pods | None = None
    filedrop: FileDrop | None = None

    def document(self) -> dict[str, Any]:
        """Return the status as JSON data with camelCase keys."""
        made: dict[str, Any] = {
            "version": __version__,
            "health": self._health(),
            "store": _plain(self.store.statistics()),
            "cache": self._cache(),
        }
        if self.witness:
            made["role"] = "witness"
        if self.cluster is not None:
            made["cluster"] = _plain(self.cluster.statistics())
            # After a start, gossip knows only the members that it has heard from.
            names = sorted(hosts.members(self.cache.snapshot))
            made["cluster"]["members"] = len(names)
            made["cluster"]["hosts"] = {n: hosts.state(n, self.cache.snapshot).value for n in names}
        pressure = disk_pressure.pressure_messages(self.cache.snapshot)
        if pressure:
            made["pressure"] = pressure
        fencing = self.fencing.statistics() if self.fencing is not None else None
        if fencing is not None:
            made["fencing"] = fencing
        if self.pods is not None:
            made["runtime"] = self.pods.report()
        if self.dataplane is not None:
            made["network"] = _plain(self.dataplane.health)
        if self.dns is not None:
            made["dns"] = _plain(self.dns.statistics())
        if self.controllers is not None:
            made["controllers"] = {s.name: _plain(s) for s in self.controllers.statistics()}
        if self.filedrop is not None:
            made["filedrop"] = _plain(self.filedrop.status())
        return made

    async def level(self) -> None:
        """Wait until earlier changes to the manifests directory have been processed."""
        if self.filedrop is not None and not self.cache.presence.behind:
            await self.filedrop.level()

    def _health(self) -> dict[str, Any]:
        health = {
            part: {"ok": h.ok, "reason": h.reason, "message": h.message}
            for part, h in self.health_registry.parts.items()
        }
        behind = self.cache.presence.behind
        if behind is not None:
            health["objects"] = {"ok": False, "reason": "CatchingUp", "message": self._why(behind)}
        if not self.witness:
            from edgek.agent.host_checks import rootless  # An idle agent does not need its memory.

            if errors := rootless.own_errors():
                message = "\n".join(map(str, errors))
                health["host"] = {"ok": False, "reason": "HostCannotRunPods", "message": message}
        return health

    def _why(self, behind: Behind) -> str:
        if behind is not Behind.INTERRUPTED:
            return _BEHIND[behind]
        from edgek.server import partial_history  # Imported late to keep the idle agent small.

        return partial_history.describe_wait(self.cache.snapshot)

    def _cache(self) -> dict[str, Any]:
        stats = self.cache.statistics()
        return {
            "objects": stats.objects,
            "relists": stats.relists,
            "poison": {str(key): why for key, why in stats.poison},
        }


def _plain(value: Any) -> Any:
    """Convert statistics to JSON, with attrs fields in camelCase and unknown types as strings."""
    if isinstance(value, ObjectKey):
        return str(value)
    if has(type(value)):
        return {camel(k): _plain(v) for k, v in asdict(value, recurse=False).items()}
    if isinstance(value, dict):
        return {str(k): _plain(v) for k, v in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [_plain(v) for v in value]
    return value if isinstance(value, str | int | float | bool) or value is None else str(value)
