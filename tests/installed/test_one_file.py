"""The one file on a Debian 13, whose Python and libraries have other versions. In order."""

from __future__ import annotations

import shutil

import pytest

from tests.installed.harness import cache
from tests.installed.harness.cache import one_file
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until

pytestmark = pytest.mark.long
PYTHON = "/opt/edgek/venv/bin/python"
STATE = "cat /opt/edgek/venv/.edgek-source; ls -A /opt /opt/edgek"
KEEPER = """
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: keeper}, spec: {terminationGracePeriodSeconds: 0,
 volumes: [{name: data, persistentVolumeClaim: {claimName: data}}],
 containers: [{name: c, image: "localhost/edgek-hello:1",
               volumeMounts: [{name: data, mountPath: /data, subPath: part}]}]}}
"""
APPLICATION = """
from dataclasses import dataclass
import mine
@dataclass
class Params: ...
def manifests(params):
    return [mine.m.make_claim("from-my-package", mine.m.Quantity.parse("1Gi"))]
"""
EVERY_MODULE = """
import pathlib, sys, zoneinfo
for file in pathlib.Path(sys.prefix).glob("lib/python*/lib-dynload/*"):
    __import__(file.name.split(".")[0])
import edgek.agent.daemon, edgek.controllers.certificates.acme.child
import hiredis, lmdb, yaml.cyaml, _cffi_backend
zoneinfo.ZoneInfo("Only/Here")
print(*{line.split()[-1] for line in open("/proc/self/maps") if ".so" in line})
"""


@pytest.fixture(scope="module")
def host(boot) -> Host:
    host = boot("file")
    shutil.copy(one_file(), host.path("/root/edgek"))
    return host


def fail_to_upgrade(host: Host, environment: str) -> None:
    daemon = f"{environment}/lib/python3*/site-packages/edgek/agent/daemon.py"
    before = host.run(STATE)
    host.run(f"sed -i 's/agent.announce_ready(/planted_bug(/' {daemon}")
    done = host.attempt(f"{environment}/bin/python {environment}/bin/edgek install")
    host.run(f"sed -i 's/planted_bug(/agent.announce_ready(/' {daemon}")
    assert "planted_bug" in done.stderr
    assert "the previous version is running again" in done.stderr
    assert host.run(STATE) == before


@pytest.mark.parametrize(
    ("options", "message"),
    [("size=50m", "MB free"), ("nr_inodes=99", "disk full"), ("noexec", "mounted with noexec")],
)
def test_an_unfit_disk_is_refused_and_stays_empty(host, options, message):
    mount = f"mount -t tmpfs -o mode=755,{options} none /opt"
    done = host.attempt(f"unshare --mount sh -c '{mount}; ./edgek install; echo $?; ls -A /opt'")
    assert message in done.stderr
    assert done.stdout == "1\n"
    assert host.attempt("id edgek").returncode != 0


def test_it_replaces_the_wheel_in_place_from_a_noexec_tmp(host):
    host.fetch_wheel()
    host.run("v/bin/edgek install --sample")
    workloads = host.workloads()
    assert "hello" in host.run("./edgek get pods")
    fail_to_upgrade(host, "/var/cache/edgek/*")
    noexec = "mount -t tmpfs -o noexec none /tmp; cp edgek /tmp"
    host.run(f"unshare --mount sh -ec '{noexec}; sh /tmp/edgek install'")
    host.settle()
    assert host.workloads() == workloads
    assert host.run("readlink /proc/$(systemctl show -P MainPID edgek)/exe").strip() == PYTHON
    assert f"(Python {cache.PYTHON}." in host.run("edgek version")
    host.run("cmp edgek /opt/edgek/share/edgek-*")

    before = host.run(f"{STATE}; touch mark"), host.invocations()
    host.run("edgek install && ./edgek install")
    assert (host.run(STATE), host.invocations()) == before
    assert host.run("find /opt/edgek/venv -cnewer mark") == ""


def test_the_helpers_work(host):
    host.run("edgek apply -f -", KEEPER)
    host.settle()
    host.run("edgek exec keeper -- sh -c 'echo kept > /data/note'")
    host.run("edgek volume snapshot data")
    assert host.run("edgek volume export data - | tar -xO --wildcards '*note'") == "kept\n"
    host.run("systemd-run -q -u forward edgek port-forward deploy/hello 8099:8080")
    until(
        lambda: host.attempt("curl -f localhost:8099").returncode == 0, "port-forward", PATIENCE_S
    )
    host.run("systemctl stop forward; mkdir /srv/built")
    made = 'services: {web: {image: "localhost/edgek-hello:1", restart: always}}'
    host.run("cat > /srv/built/compose.yaml; ln -s /srv/built /etc/edgek", made)
    until(lambda: "web" in host.run("edgek get deploy -A"), "the Compose project", PATIENCE_S)
    host.settle()
    host.run("mkdir own; echo 'from edgek import manifests as m' > own/mine.py")
    host.run("cat > app.py", APPLICATION)
    assert "from-my-package" in host.run("PYTHONPATH=~/own edgek render -f app.py")


def test_of_the_hosts_libraries_it_loads_only_glibc(host):
    zones = f"/opt/edgek/venv/lib/python{cache.PYTHON}/site-packages/tzdata/zoneinfo"
    host.run(f"install -D {zones}/UTC /usr/share/zoneinfo/Only/Here")
    loaded = host.run(f"{PYTHON} -I -", EVERY_MODULE).split()
    names = {path.split("/")[-1].split(".")[0] for path in loaded if path.startswith("/usr")}
    assert "libc" in names
    allowed = {"libc", "libm", "libdl", "librt", "libpthread", "libutil", "libgcc_s"}
    assert {name for name in names if not name.startswith("ld-linux")} <= allowed


def test_the_hosts_certificates_count_and_its_openssl_configuration_does_not(host):
    unfit = "config_diagnostics = 1\nopenssl_conf = init\n[init]\nproviders = p\n[p]\nnew = n\n[n]"
    host.run("cat > /etc/ssl/openssl.cnf", f"{unfit}\nactivate = 1\n")
    count = f"{PYTHON} -c 'import ssl; print(len(ssl.create_default_context().get_ca_certs()))'"
    assert int(host.run(count)) > 100
    host.run("install -D /etc/ssl/certs/ISRG_Root_X1.pem /etc/pki/tls/certs/ca-bundle.crt")
    hide = "mount -t tmpfs none /etc/ssl; mount -t tmpfs none /usr/lib/ssl"
    assert host.run("unshare --mount sh -e", f"{hide}; {count}") == "1\n"
    host.run(": > /etc/ssl/openssl.cnf")


def test_the_agent_runs_from_the_file_and_the_wheel_comes_back(host):
    workloads = host.workloads()
    unit = "/run/systemd/system/edgek.service.d/file.conf"
    text = "[Service]\nExecStart=\nExecStart=/usr/bin/one agent\n"
    host.run(f"cp edgek /usr/bin/one; install -D -m 644 /dev/stdin {unit}", text)
    host.run("systemctl daemon-reload; systemctl restart edgek")
    host.settle()
    assert "/.cache/edgek/" in host.run("readlink /proc/$(systemctl show -P MainPID edgek)/exe")
    host.run("edgek volume snapshot data")
    host.run(f"rm {unit}; systemctl daemon-reload; systemctl restart edgek")

    fail_to_upgrade(host, "/root/v")
    host.run("v/bin/edgek install")
    host.settle()
    assert host.workloads() == workloads
    assert host.run(f"readlink -f {PYTHON}").startswith(cache.PYTHON_PLACE)
