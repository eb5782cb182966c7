"""A `Bench` among others: one host of three with its controllers, and what it hears of two."""

from __future__ import annotations

from edgek.api.kinds import pod_state as podstate
from edgek.cluster.cache.node_liveness import Away, Back, NodeLiveness
from edgek.cluster.store.api import Delete
from tests.support.benches.controllerkit import Bench
from tests.support.objects.memberkit import member, node

OTHERS = ("n2", "n3")


class Cluster(Bench):
    """n1, whose controllers run, and two more hosts."""

    def __init__(self) -> None:
        super().__init__()
        self.commit(member("n1"), *(w for n in OTHERS for w in (member(n), node(n))))
        self.run_all()

    def away(self, *names, since=None):
        at = self.now if since is None else since
        self.cache.present(NodeLiveness(away={n: Away(at) for n in names}, changed=at))

    def back(self, *names):
        back = {n: Back(self.now, 60.0) for n in names}
        self.cache.present(NodeLiveness(back=back, changed=self.now))

    def everybody(self):
        self.cache.present(NodeLiveness(changed=self.snapshot.presence.changed))

    def on(self, *names):
        return [p for p in self.live() if p.spec.node_name in names]

    def serve(self):
        """As `run_all`, for the nodes that are there."""
        for _ in range(50):
            self.settle()
            gone = self.snapshot.presence.away
            todo = [p for p in self.live() if p.spec.node_name and p.spec.node_name not in gone
                    and p.status.phase == "Pending"]  # fmt: skip
            ending = [p for p in self.pods() if podstate.is_deleting(p)
                      and p.spec.node_name not in gone]  # fmt: skip
            if not todo and not ending:
                return
            for pod in todo:
                self.run_pod(pod)
            for pod in ending:
                self.commit(Delete(pod.key, uid=pod.metadata.uid))

    def addresses(self):
        return {
            a for s in self.slices() for e in s.endpoints if e.conditions.ready for a in e.addresses
        }
