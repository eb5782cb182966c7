"""A simulated agent's routes for its cluster: the product's `ClusterAdmin`, over the simulated
gossip and store. Keys, tokens and voters are not modelled."""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING

from edgek.agent.peers.admin import ClusterAdmin
from edgek.api.cluster import Member
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Store
from edgek.controllers.ipam.delegation import removal
from tests.simulation.storage.site import CLUSTER

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Agent


class Admin(ClusterAdmin):
    def __init__(self, agent: Agent, store: Store) -> None:
        async def remove(name: str) -> None:
            await agent.cache.wait_revision(store.revision())
            await store.commit(removal(agent.snapshot, name, agent.name, agent.ledger))
            agent.world.machines[name].removed = True

        def is_deleted(name: str) -> bool:
            return agent.store.is_deleted(ObjectKey(Member.KIND, "", name))

        peers = SimpleNamespace(
            directory=SimpleNamespace(is_deleted=is_deleted), roster=SimpleNamespace(remove=remove)
        )
        trust = SimpleNamespace(node_name=agent.name, authority=CLUSTER.authority())
        super().__init__(agent.config, trust, store, agent, peers, _NoVoters(), None, agent.wall)

    def describe(self) -> dict:
        return CLUSTER.describe()


class _NoVoters:
    async def voters(self) -> dict:
        return {"voters": []}

    def removal_hint(self, _name: str) -> str:
        return ""

    async def replace_removed_voters(self, _removed: str) -> None:
        pass
