"""A host that loses power loses what was not synced, and nothing that edgek needs."""

import json

import pytest

from edgek.host.install import sample
from edgek.util import atomic
from tests.e2e.conftest import NAME, cluster, hosts
from tests.support.objects.jobkit import job_doc
from tests.support.polling import until
from tests.support.storage import disks

pytestmark = pytest.mark.long

POD = f"""\
apiVersion: v1
kind: Pod
metadata:
  name: late
spec:
  containers:
    - name: web
      image: {sample.IMAGE}
"""


def test_pods_that_were_made_just_before_run_again() -> None:
    if reason := disks.lacking():
        pytest.skip(reason)
    name = f"{NAME}u"
    with hosts(1, name) as (node,):

        def runs() -> bool:
            return not node.run("edgek", "exec", "late", "--", "ls", check=False).returncode

        node.apply(POD.replace("late", "early"))  # Only a host's first pod syncs the store.
        node.settled()
        (node.manifests_dir / "late.yaml").write_text(POD)
        until(runs, "a pod runs")
        node.settled()
        places = (node.state_dir, node.projects_dir)
        for place in (*places, node.socket.parent):
            atomic.write(place / "synced", b"kept")
        for place in places:
            (place / "unsynced").write_text("lost")

        cluster("kill", node.name, name=name)

        assert not list(node.socket.parent.iterdir())
        for place in places:
            assert (place / "synced").read_text() == "kept"
            assert not (place / "unsynced").exists() or not (place / "unsynced").read_text()
        assert (node.manifests_dir / "late.yaml").read_text() == POD
        cluster("restart", node.name, name=name)
        until(runs, "a pod runs again")
        node.settled()


@pytest.mark.timeout(300)
def test_a_job_that_started_just_before_fails_and_does_not_start_again() -> None:
    if reason := disks.lacking():
        pytest.skip(reason)
    job = job_doc("once", backoffLimit=0)
    job["spec"]["template"]["spec"]["containers"][0].update(
        image=sample.IMAGE, command=["sleep", "600"]
    )
    name = f"{NAME}o"
    with hosts(1, name) as (node,):

        def status():
            pods = node.json("get", "pods", "-l", "job-name=once")["items"]
            return pods[0].get("status", {}) if pods else {}

        def has_outcome() -> bool:
            containers = status().get("containerStatuses", ())
            return any("waiting" not in c["state"] for c in containers)

        node.apply(POD)  # Only a host's first pod syncs the store.
        node.settled()
        node.apply(json.dumps(job))
        until(has_outcome, "the Job's container runs")
        (before,) = status()["containerStatuses"]
        assert "running" in before["state"]

        cluster("kill", node.name, name=name)
        cluster("restart", node.name, name=name)

        until(has_outcome, "the Job's container runs or has ended")
        (after,) = status()["containerStatuses"]
        assert "running" not in after["state"]
        assert after["containerID"] == before["containerID"]
        assert "the host stopped" in after["state"]["terminated"]["message"]
        node.edgek("wait", "--for=condition=failed", "job/once", "--timeout=60s")
