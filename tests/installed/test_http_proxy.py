"""The Podman that systemd starts follows `http_proxy`, and keeps it from containers."""

import pytest

from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S
from tests.installed.harness.rig import Rig
from tests.support.network import netns
from tests.support.pods import archives
from tests.support.polling import until
from tests.support.services import tinyproxy, webhook

pytestmark = [pytest.mark.long, tinyproxy.needed]
FAR = "198.51.100.1"
IMAGE = f"{FAR}:5000/app:1"
CONFIGURE = "install -m 640 -g edgek /dev/stdin /etc/edgek/agent.toml && systemctl restart edgek"


@pytest.fixture
def host(boot):
    host = boot("proxied")
    environments.install(host)
    host.run(f"ip route add unreachable {FAR}")
    return host


@pytest.fixture
def url(host, tmp_path):
    """The address of a proxy, behind which a registry has the image."""
    gate, outside = Rig(f"{host.name}-gate"), netns.Namespace("")
    gate.up_without_system(host.switch.removeprefix("edgek-switch."))
    try:
        outside.path = f"/run/netns/{gate.netns}"
        outside.sh(f"ip address add {FAR}/32 dev lo")
        (file := tmp_path / "image.tar").write_bytes(archives.docker(mark="one"))
        webhook.private_authority(tmp_path)
        tls = {"certificate": f"{tmp_path}/tls.pem", "key": f"{tmp_path}/tls.key"}
        with (
            tinyproxy.registry(outside, f"{FAR}:5000", tmp_path, tls=tls),
            tinyproxy.proxy(outside, gate.address, tmp_path) as url,
        ):
            outside.sh(
                f"skopeo copy --dest-tls-verify=false docker-archive:{file} docker://{IMAGE}"
            )
            yield url
    finally:
        gate.down()


def test_a_corrected_proxy_serves_the_next_pull(host, url):
    def configure(address):
        host.run(CONFIGURE, f'http_proxy = "{address}"\nregistries_insecure = ["{FAR}:5000"]\n')

    def pod():
        return host.attempt("edgek get pod/app -o json").stdout

    configure(url.replace("@", "-wrong@"))
    host.run(f"edgek run app --image={IMAGE}")
    until(lambda: "(hint: " in host.attempt("edgek events").stdout, "the pull fails", PATIENCE_S)
    assert "check http_proxy" in host.attempt("edgek events").stdout
    configure(url)
    until(lambda: '"Running"' in pod(), "the pod runs", PATIENCE_S)
    host.settle()
    variables = host.attempt("edgek exec app -- /bin/sh -c set").stdout
    assert "MARK" in variables
    assert "_proxy" not in variables.lower()
    shown = host.attempt(
        "set +e; journalctl; edgek doctor; edgek events -A; edgek get nodes -o json; "
        "cat /proc/*/cmdline; "
        "cat /var/lib/edgek/.local/share/containers/storage/*-containers/*/userdata/config.json"
    ).stdout
    assert "ociVersion" in shown
    assert tinyproxy.PASSWORD not in shown
