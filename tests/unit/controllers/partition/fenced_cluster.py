"""A cluster with a fenced pod, whose voters answer as a test tells them."""

from __future__ import annotations

from edgek.api.pod import Pod
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.controllers.partition import failover
from tests.support.benches.controllerkit import Bench
from tests.support.objects.memberkit import member, node

OVER_S = 16.65  # a lease of 15 s and its drift
POLICY = """\
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: once}
spec: {targets: {kind: Pod, selector: {matchLabels: {app: db}}}, onPartition: witness}
"""
DB = """\
apiVersion: v1
kind: Pod
metadata: {name: db, labels: {app: db}, annotations: {of: person}}
spec: {nodeName: n2, containers: [{name: main, image: "db:1", command: [serve]}]}
"""


class Votes:
    """What the controller knows of the voters, as the test says."""

    def __init__(self):
        self.over_s = OVER_S
        self.listeners = []

    def outlook(self):
        return self.over_s

    def listen(self, changed):
        self.listeners.append(changed)

    def voters_known(self):
        return ()

    def is_first_list(self):
        return False

    def widen(self, names):
        raise AssertionError("nobody asked for it")

    def say(self, over_s):
        self.over_s = over_s
        for changed in self.listeners:
            changed()


class Cluster(Bench):
    def __init__(self):
        super().__init__()
        self.votes = Votes()
        self.controllers = (*self.controllers, failover.make("n1", self.votes))
        self.boot()
        self.commit(member("n1"), *(w for n in ("n2", "n3") for w in (member(n), node(n))))
        self.run_all()

    def away(self, *names, cut_off=False):
        gone = {n: Away(self.now) for n in names}
        self.cache.present(NodeLiveness(away=gone, cut_off=Away(self.now) if cut_off else None))

    def everybody(self):
        self.cache.present(NodeLiveness())

    @property
    def db(self):
        return self.snapshot.get(Pod, "default", "db")
