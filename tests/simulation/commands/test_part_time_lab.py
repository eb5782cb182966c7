"""`compose up`, `update` and `protect` on a server whose other hosts are part-time hosts."""

import pytest

from edgek.api.apps import Deployment
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.stored import digests, offers
from edgek.controllers.runtime.writes import with_annotations
from edgek.projects.updates.triggers import start_update
from tests.simulation.cluster.part_time import label
from tests.simulation.cluster.world import small_limits
from tests.simulation.commands import shell
from tests.simulation.commands.project import Project
from tests.simulation.commands.site import COMPOSE_FILE, PATIENCE_S
from tests.simulation.commands.world import CommandWorld

OLD, NEW = (f"sha256:{digit * 64}" for digit in "12")
BENCHES = ("n2", "n3")
NEWER = COMPOSE_FILE.replace("sound:1", "sound:2")
ADDED = COMPOSE_FILE.replace("services:\n", "services:\n  tool:\n    image: sound:3\n")


class Lab:
    def __init__(self, benches):
        self.world = CommandWorld()
        self.server = self.world.machines["n1"]
        label(self.server.agent, benches)
        self.wiki = Project(self.world, "wiki")
        (self.wiki.folder("n1") / "files").mkdir(parents=True)
        assert not self.up(COMPOSE_FILE).failure
        self.world.net.run(70.0)

    def run(self, command, answer=""):
        return shell.run(self.server, command, shell.Keyboard(lambda: answer) if answer else None)

    def up(self, text):
        (self.wiki.folder("n1") / "compose.yaml").write_text(text)
        return self.run(f"{self.wiki.compose} up -d")

    def night(self, names=BENCHES):
        for name in names:
            self.world.stop(self.world.machines[name], power=True)
        self.world.net.run(40.0)

    def wait(self, holds):
        assert self.world._within(PATIENCE_S, holds)

    def holders(self):
        return {each.status.node for each in self.server.agent.snapshot.list(VolumeReplica)}


@pytest.fixture
def lab(request):
    with small_limits():
        made = Lab(getattr(request, "param", BENCHES))
        yield made
        made.world._end_agents()


def test_up_updates_a_project_at_night(lab):
    lab.night()
    assert not lab.up(NEWER).failure
    lab.wait(lambda: lab.wiki.running() == ["sound:2 on n1"])
    assert lab.wiki.names("RestorePoint")


def test_up_refuses_an_update_that_would_wait_and_its_step_works(lab):
    result = lab.run("edgek protect --replicas --yes")
    assert not result.failure
    assert "the copies go to a part-time host (n2, n3)" in result.output
    lab.night()
    before = lab.server.agent.snapshot.list(Deployment)[0].spec
    for text in (NEWER, ADDED):
        failure = lab.up(text).failure
        assert "nothing was changed: part-time hosts are off" in failure
        assert "switch on enough of n2, n3" in failure
    assert [each.spec for each in lab.server.agent.snapshot.list(Deployment)] == [before]
    assert not lab.up(COMPOSE_FILE.replace("sound:1", "sound:1\n    environment: [A=b]")).failure
    lab.world.start(lab.world.machines[min(lab.holders())])
    lab.world.net.run(60.0)
    assert lab.wiki.running() == ["sound:1 on n1"]
    assert not lab.up(NEWER).failure
    lab.wait(lambda: lab.wiki.running() == ["sound:2 on n1"])


def test_update_refuses_before_it_writes(lab):
    assert not lab.run("edgek protect --replicas --yes").failure
    lab.night()
    snapshot = lab.server.agent.snapshot
    (app,) = snapshot.list(Deployment)
    app = digests.with_record(app, digests.Digests(first={"sound:1": [OLD]}), "n1")
    offer = offers.Offer(digest=NEW, seen=1.0, over=OLD, is_new=True)
    app = with_annotations(app, {f"{offers.PREFIX}n1": offers.text(app, {"sound:1": offer})})
    taking = start_update.take([app], snapshot, "n1")
    assert not taking.writes
    assert "switch on enough of n2, n3" in taking.refusal


def test_protect_asks_before_it_chooses_a_part_time_host(lab):
    refused = lab.run("edgek protect --replicas", "n")
    assert "part-time host" in refused.output
    assert "nothing was changed" in refused.failure
    assert not lab.holders()
    assert not lab.run("edgek protect --replicas", "y").failure
    assert lab.holders() in ({"n2"}, {"n3"})


def test_a_policy_leaves_part_time_hosts_alone_until_a_person_agrees(lab):
    policy = {"apiVersion": "edgek.dev/v1", "kind": "ReplicaPolicy", "spec": {}}
    meta = {"name": "mine", "labels": {"app": "wiki"}}
    lab.world.operators.apply(lab.server.agent, policy | {"metadata": meta})
    lab.world.net.run(60.0)
    assert not lab.holders()
    assert "edgek protect --replicas" in lab.run("edgek why replicapolicy/mine").output
    assert not lab.run("edgek protect --replicas --yes").failure
    assert lab.holders() in ({"n2"}, {"n3"})


@pytest.mark.parametrize("lab", [["n3"]], indirect=True)
def test_a_stale_replica_does_not_move_to_a_part_time_host(lab):
    result = lab.run("edgek protect --replicas --yes")
    assert "part-time" not in result.output
    lab.night(["n2"])
    lab.world.net.run(1500.0)
    assert lab.holders() == {"n2"}
    assert "n3 is a part-time host" in lab.run("edgek why volumereplica/db -n wiki").output
