"""The proxy's tests once more, with Debian 13's HAProxy 3.0 in place of this machine's."""

import subprocess
import sys

import pytest

from tests.installed.harness import cache, rig
from tests.support.paths import ROOT

pytestmark = pytest.mark.long

IN_NAMESPACES = """
ip link set lo up
mount --bind "$0" /usr/sbin/haproxy
/usr/sbin/haproxy -v
exec "$@"
"""


def test_the_proxy_works_with_haproxy_3():
    if reason := rig.lacking():
        pytest.skip(reason)
    tests = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider"]
    argv = ["unshare", "--mount", "--net", "sh", "-ec", IN_NAMESPACES, cache.haproxy(), *tests]
    done = subprocess.run(
        [*argv, "tests/integration/network/ingress"], cwd=ROOT, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout[-20_000:] + done.stderr
    assert done.stdout.startswith("HAProxy version 3.0.")
    assert "skipped" not in done.stdout.splitlines()[-1]
