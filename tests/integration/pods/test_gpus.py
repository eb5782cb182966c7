"""A CDI spec on real rootless Podman."""

from __future__ import annotations

import json
import subprocess

import pytest

from tests.integration.pods.real_pods import end, said, shell, start, until_said
from tests.support.pods import cdi
from tests.support.pods.podman_agent import running_agent
from tests.support.pods.podman_host import PodmanHost
from tests.support.pods.podman_rig import pod_document

pytestmark = pytest.mark.podman


class HostWithSpecs(PodmanHost):
    """Podman reads only /etc/cdi and /run/cdi, so this host has a mount namespace with its own."""

    def __enter__(self):
        subprocess.run([*super().prefix(), "mkdir", "-p", "etc/cdi", "cdi"], check=True)
        return super().__enter__()

    def prefix(self, **how):
        mount = f"mount -t overlay overlay -o lowerdir={self.home}/etc:/etc /etc"
        script = f'{mount} && mount --bind {self.home}/cdi /etc/cdi && exec "$@"'
        return ["unshare", "--mount", "sh", "-c", script, "sh", *super().prefix(**how)]

    def write_spec(self, version):
        path = self.home / "cdi" / "nvidia.yaml"
        path.write_text(json.dumps(cdi.spec(self.home / "dev", self.home / "lib", version)))
        path.chmod(0o644)


@pytest.fixture
def host():
    with HostWithSpecs("gpus") as made:
        subprocess.run(["sh", "-ec", cdi.install_driver("dev", "lib")], cwd=made.home, check=True)
        made.write_spec("0.5.0")
        yield made


async def test_containers_get_the_gpus_that_they_ask_for(host):
    def container(name, **more):
        look = cdi.LOOK.format(dev=host.home / "dev")
        return shell(f"{look}; exec sleep 1000", name=name, **more)

    one = {"limits": {cdi.GPU: "1"}}
    doc = pod_document("gpus", runtimeClassName="nvidia", securityContext={"runAsUser": 1000})
    doc["spec"]["containers"] = [
        container("main", resources=one),
        container("second", resources=one),
        container("all", env=[{"name": "NVIDIA_VISIBLE_DEVICES", "value": "all"}]),
        container("none", env=[{"name": "NVIDIA_VISIBLE_DEVICES", "value": "none"}]),
    ]
    async with running_agent(host) as agent:
        await start(agent, doc)
        await agent.until(
            lambda: all(c["ready"] for c in agent.status["gpus"]["containerStatuses"])
        )
        for name in ("main", "second", "all", "none"):
            await until_said(host, ",", name)
        assert {said(host), said(host, "second")} == {"gpu0,void,driver", "gpu1,void,driver"}
        assert (said(host, "all"), said(host, "none")) == ("gpu0,gpu1,void,driver", "none,")
        await end(agent, "gpus", grace=0)

        host.write_spec("0.99.0")  # The remedy for a spec that is too new depends on these words.
        late = pod_document("late", container=container("main", resources=one))
        await agent.tell(do="create", doc=late)
        await agent.until(lambda: "unresolvable CDI devices" in str(agent.container("late")))
        await end(agent, "late", grace=0)
