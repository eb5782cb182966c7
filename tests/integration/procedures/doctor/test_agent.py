"""A real agent on a host that refuses it something."""

from __future__ import annotations

import contextlib

import pytest

from tests.support.network.netns import Echo, Namespace, python_in, skip_unless_possible

pytestmark = pytest.mark.netns


@pytest.mark.parametrize(
    ("prefix", "taken", "code", "description"),
    [
        ("setpriv --bounding-set=-net_admin", None, 78, "needs the capability CAP_NET_ADMIN"),
        ("", 5533, 1, "change dns_port"),
    ],
)
def test_it_ends_with_one_sentence(prefix, taken, code, description, tmp_path):
    skip_unless_possible()
    flags = ["--node-name=n1", f"--podman-socket={tmp_path}/podman.sock"]
    flags += [f"--{name}-dir={tmp_path}/{name}" for name in ("state", "run", "manifests")]
    with (
        Namespace("host") as host,
        Echo(host, "0.0.0.0", taken, "other") if taken else contextlib.nullcontext(),
    ):
        done = python_in(host, prefix, f"from edgek.cli.host.agent import agent; agent({flags})")
    assert done.returncode == code
    assert "Traceback" not in done.stderr
    assert description in done.stderr.splitlines()[-1]
