"""`edgek node add --replace` for a host whose data has no copy, and the steps printed after it."""

import re

import pytest

from edgek.api.core import Node
from tests.simulation.cluster import pods
from tests.simulation.cluster.world import small_limits
from tests.simulation.commands.new_machine import installed_machine
from tests.simulation.commands.project import Project
from tests.simulation.commands.site import COMPOSE_FILE, FILES, Site
from tests.simulation.commands.world import CommandWorld

CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: NAME}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
---
"""
LOGGER = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: logger}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: logger}}
  template:
    metadata: {labels: {app: logger}}
    spec:
      nodeSelector: {sensor: thermal}
      containers: [{name: main, image: "sound:1", volumeMounts: [{name: a, mountPath: /a}]}]
      volumes:
      - {name: a, persistentVolumeClaim: {claimName: readings}}
"""
SECOND_VOLUME = "      - {name: b, persistentVolumeClaim: {claimName: plots}}\n"


class Lab(Site):
    """Three hosts without replicas or backups. Only n1 has the sensor that the logger needs."""

    def __init__(self):
        self.world, self._untouched = CommandWorld(), None
        self.logger = Project(self.world, "default")
        self.world.net.run(10.0)
        self.run("edgek label node n1 sensor=thermal")

    def start_logger(self, *, with_plots=False):
        text = CLAIM.replace("NAME", "readings") + LOGGER
        if with_plots:
            text = CLAIM.replace("NAME", "plots") + text + SECOND_VOLUME
        self.logger.folder("n1").mkdir()
        (self.logger.folder("n1") / "logger.yaml").write_text(text)
        self.run(f"edgek apply -f {self.logger.path}/logger.yaml", "n1")
        self.expect_logger_on("n1")

    def expect_logger_on(self, host):
        self.wait(lambda: self.logger.running() == [f"sound:1 on {host}"])

    def node(self, name):
        return self.world.agents[0].snapshot.get(Node, "", name)

    def next_steps(self):
        self.world.net.run(45.0)
        return re.findall(r"Next: (.*)", self.attempt("edgek status").output)

    def start_empty(self, advice):
        """Follow a text that names `volume recover`, and then the step that this prints."""
        (listing,) = re.findall(r"edgek volume recover [\w/-]+", advice)
        (empty,) = re.findall("`(edgek volume [^`]+)`", self.attempt(listing, "n2").failure)
        return self.run(empty, "n2")


@pytest.fixture
def lab(monkeypatch):
    monkeypatch.setattr(pods, "FAILING", 0.0)
    with small_limits():
        made = Lab()
        yield made
        made.world._end_agents()


def test_the_new_host_gets_what_people_have_set_on_the_dead_one(lab, monkeypatch):
    labels = {
        "edgek.dev/part-time": "true",
        "node.kubernetes.io/exclude-from-external-load-balancers": "true",
        "sensor": "thermal",
    }
    lab.run(f"edgek label node n1 --overwrite {' '.join(map('='.join, labels.items()))}")
    lab.run("edgek annotate node n1 example.org/desk=12")
    lab.run("edgek taint node n1 edgek.dev/reserved=ann:PreferNoSchedule")
    lab.switch_off("n1")
    lab.run("edgek taint node n1 node.kubernetes.io/out-of-service=x:NoExecute")
    lab.run("edgek annotate node n1 edgek.dev/repair-store=now")
    new = installed_machine(lab, monkeypatch)
    command = f"edgek node add pi@{new.place} --replace n1"

    output = lab.run(f"{command} --yes")

    lab.world.net.run(5.0)
    node = lab.node(new.name)
    assert (labels | {"kubernetes.io/hostname": new.name}).items() <= node.metadata.labels.items()
    assert node.metadata.annotations == {"example.org/desk": "12"}
    assert [taint.key for taint in node.spec.taints] == ["edgek.dev/reserved"]
    assert "the label edgek.dev/part-time=true" in output


@pytest.mark.parametrize("flags", ["", "--name n1"], ids=["new name", "old name"])
def test_the_printed_steps_start_a_claim_without_a_copy_on_the_new_host(lab, monkeypatch, flags):
    lab.run("edgek label node n1 edgek.dev/part-time=true")
    lab.start_logger()
    lab.switch_off("n1")
    new = installed_machine(lab, monkeypatch)
    command = f"edgek node add pi@{new.place} --replace n1"
    new.name = "n1" if flags else new.name

    failure = lab.attempt(f"{command} --yes {flags}", "n2").failure

    assert "edgek volume recover default/readings" in failure
    assert "again" not in failure
    (step,) = lab.next_steps()
    assert f"recovered on node {new.name}" in lab.start_empty(step)
    lab.expect_logger_on(new.name)
    (step,) = lab.next_steps()
    lab.run(re.search("edgek dismiss [^`]+", step)[0])
    assert lab.next_steps() == []


def test_a_project_is_told_to_choose_first_and_then_to_repeat_the_command(lab, monkeypatch):
    shop = Project(lab.world, "shop")
    (shop.folder("n1") / "files").mkdir(parents=True)
    (shop.folder("n1") / "compose.yaml").write_text(COMPOSE_FILE)
    lab.run(f"{shop.compose} up -d", "n1")
    shop.write()
    lab.switch_off("n1")
    new = installed_machine(lab, monkeypatch)
    command = f"edgek node add pi@{new.place} --replace n1"

    failure = lab.attempt(f"{command} --yes", "n2").failure

    assert "run the command again" in failure
    steps = lab.next_steps()
    assert len(steps) == 2, steps
    for step in steps:
        lab.start_empty(step)
    assert any("--replace n1" in step for step in lab.next_steps())
    lab.run(f"{command} --yes", "n2")
    assert shop.running() == [f"sound:1 on {new.name}"]
    assert shop.directory(FILES) == shop.folder(new.name) / "files"


def test_a_stopped_workload_gets_its_empty_volume_where_it_can_start(lab):
    lab.start_logger()
    lab.run("edgek scale deploy/logger --replicas 0")
    lab.wait(lambda: not lab.logger.names("Pod"))

    lab.run("edgek volume recover readings --yes --from empty", "n2")

    lab.run("edgek scale deploy/logger --replicas 1")
    lab.expect_logger_on("n1")


def test_an_empty_volume_stays_with_the_other_volume_of_its_pod(lab):
    lab.start_logger(with_plots=True)
    lab.run("edgek label node n2 sensor=thermal")

    lab.run("edgek volume recover readings --yes --from empty", "n2")

    assert lab.logger.volume("readings").node() == "n1"
    lab.expect_logger_on("n1")


def test_an_empty_volume_is_made_on_the_asked_host_if_that_will_do(lab):
    lab.start_logger()
    lab.run("edgek label node n2 n3 sensor=thermal")

    lab.run("edgek volume recover readings --yes --from empty", "n2")

    lab.expect_logger_on("n2")


@pytest.mark.parametrize("with_plots", [False, True], ids=["one volume", "volumes on two hosts"])
def test_a_move_is_advised_for_data_on_a_host_that_cannot_run_its_pod(lab, with_plots):
    lab.start_logger(with_plots=with_plots)
    lab.run("edgek volume recover readings --yes --from empty --node n2")
    lab.run("edgek dismiss pvc/readings")

    (step,) = lab.next_steps()

    (move,) = re.findall("edgek volume move [^`]+", step)
    assert move == "edgek volume move readings n1"
    lab.run(move)
    lab.expect_logger_on("n1")


def test_no_move_is_advised_if_no_host_could_run_the_pod(lab):
    lab.start_logger()
    lab.run("edgek label node n1 sensor-")
    lab.run("edgek rollout restart deploy/logger")

    (step,) = lab.next_steps()

    assert "selector" in step
