"""What the agent's start does not pay for: libraries that are imported where first used."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

# library -> its import, milliseconds of processor; the whole start has 700
LATER = {
    "podman": 110,  # in the first call's thread
    "requests": 60,
    "pyroute2": 160,  # when the node's links are looked at
    "asyncio": 50,  # comes with pyroute2
    "cryptography": 40,  # with the first other host, Secret or Ingress
    "rich": 25,  # podman-py takes it if it is installed
    "jsonpatch": 2,  # with the first JSON patch
    "click": 22,  # the command line's
    "unittest": 10,
}


def test_importing_the_daemon_leaves_the_heavy_libraries_out() -> None:
    code = "import json, sys, edgek.agent.daemon; print(json.dumps(sorted(sys.modules)))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    loaded = {name.partition(".")[0] for name in json.loads(done.stdout)}
    assert "trio" in loaded
    assert not loaded & LATER.keys()
    assert "edgek.util.net.http_client" not in json.loads(done.stdout)
    assert not [
        name for name in json.loads(done.stdout) if name.startswith("edgek.cluster.fencing")
    ]


@pytest.mark.parametrize(
    ("used", "spared", "name"),
    [
        ("podman.api.client", "podman.domain", "PodmanClient"),
        ("pyroute2.iproute", "pyroute2.ndb", "NDB"),
        ("pyroute2.netlink.generic.wireguard", "pyroute2.ndb", "NDB"),
        ("unittest.mock", "unittest.case", "TestCase"),
        ("idna", "idna.core", "encode"),
    ],
)
def test_one_module_of_a_library_comes_without_the_rest_until_that_is_asked_for(used, spared, name):
    package = used.partition(".")[0]
    code = f"""
import sys, edgek.util.memory
edgek.util.memory.prepare()
import {used}
assert {spared!r} not in sys.modules
from {package} import {name}
assert {spared!r} in sys.modules and not hasattr({package}, "nothing_of_the_kind")
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def test_an_agent_with_pods_and_a_notifier_leaves_out_what_its_libraries_never_use() -> None:
    code = """
import sys, edgek.util.memory
edgek.util.memory.prepare()
import edgek.agent.daemon, edgek.status.notifier_task, pyroute2.iproute
edgek.host.runtime.podman.client._session("http+unix://nowhere").close()
print(*sys.modules)
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    unused = {"charset_normalizer.api", "html.entities", "idna.core", "tarfile", "unittest.case"}
    assert not unused & set(done.stdout.split())
    assert not done.stderr  # requests warns if it cannot tell the version of charset_normalizer.


def test_httpcore_comes_with_the_first_request_and_without_http_2() -> None:
    code = """
import sys, edgek.agent.daemon, edgek.status.notifier_task, edgek.util.net.http_client
assert "httpcore" not in sys.modules
import edgek.util.httpcore_parts
assert not {"h2", "httpcore._sync"} & sys.modules.keys()
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
