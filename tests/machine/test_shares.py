"""Shares from real NFS and SMB servers, which run in the guest itself. In order, on one boot."""

from __future__ import annotations

import json

import pytest

from tests.machine.booted import installed, machine  # noqa: F401 (fixtures)
from tests.machine.machine import Machine

pytestmark = [pytest.mark.machine, pytest.mark.timeout(2400)]
SERVERS = "nfs-server smbd"
PASSWORD = "a,b %c"
NAS = f"""set -e
id anna || useradd -u 1500 anna
install -d -o anna -g anna '/srv/nas/my 100%' /srv/nas/smb
echo '/srv/nas 127.0.0.1(rw,all_squash,anonuid=1500,anongid=1500,no_subtree_check)' > /etc/exports
printf '[media]\\npath=/srv/nas/smb\\nread only=no\\nvalid users=anna\\n' > /etc/samba/smb.conf
printf '%s\\n' '{PASSWORD}' '{PASSWORD}' | smbpasswd -sa anna
systemctl restart {SERVERS}
"""
POD = """
apiVersion: v1
kind: Pod
metadata: {name: nas}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 1000}
  containers:
  - name: c
    image: localhost/edgek-hello:1
    command: [sh, -c, 'echo started | tee -a /nfs/log /smb/log && exec sleep 1000000']
    volumeMounts: [{name: nfs, mountPath: /nfs}, {name: smb, mountPath: /smb, subPath: part}]
  volumes:
  - {name: nfs, nfs: {server: 127.0.0.1, path: /srv/nas/my 100%}}
  - {name: smb, hostPath: {path: /mnt/edgek-shares/media}}
"""
LOGS = "'/srv/nas/my 100%/log' /srv/nas/smb/part/log"
DROP = "type filter hook input priority 0; tcp dport {445, 2049} drop;"
SILENCE = f"nft 'table inet nas {{ chain silent {{ {DROP} }}; }}'"
GRANT_SMB = "edgek host share //127.0.0.1/media --name media --user anna"


@pytest.fixture(scope="module")
def box(installed: Machine) -> Machine:  # noqa: F811
    return installed


def until(box: Machine, condition: str) -> None:
    box.run(f"until {condition}; do sleep 5; done", timeout_s=900)


def until_started(box: Machine, times: int) -> None:
    until(box, f'[ "$(cat {LOGS} | wc -l)" = {2 * times} ]')


def test_a_wrong_password_changes_nothing(box: Machine) -> None:
    box.run(NAS, timeout_s=600)
    done = box.run(GRANT_SMB, stdin=b"wrong\n", check=False)
    assert (done.returncode, b"Permission denied" in done.stderr) == (1, True), done.stderr
    box.run("! test -e /mnt/edgek-shares")


def test_a_pod_starts_once_its_shares_are_granted(box: Machine) -> None:
    box.run("edgek apply -f -", stdin=POD.encode())
    command = "edgek host share '127.0.0.1:/srv/nas/my 100%'"
    until(box, f'edgek why pod/nas | grep -F "{command}"')
    box.run(command)
    box.run(GRANT_SMB, stdin=f"{PASSWORD}\n".encode())
    until_started(box, 1)
    assert box.out(f"stat -c %U {LOGS}").split() == ["anna", "anna"]
    assert box.out("stat -c %U:%a /var/lib/edgek-install/*.credentials") == "root:600\n"
    assert (
        box.out("grep -E 'edgek-shares.*nosuid,nodev.* - (nfs4|cifs) ' -c /proc/1/mountinfo")
        == "2\n"
    )
    assert box.run("runuser -u anna ls /mnt/edgek-shares/media", check=False).returncode


def test_a_boot_without_the_nas_ends_and_the_pod_starts_when_it_is_back(box: Machine) -> None:
    box.reboot()  # The servers are not enabled.
    until(box, "systemctl is-active multi-user.target")
    until(box, "edgek why pod/nas | grep 'cannot be mounted'")
    box.run("edgek wait deployment/hello --for=condition=Available --timeout=10m", timeout_s=700)
    box.run(f"systemctl start {SERVERS}", timeout_s=600)
    until_started(box, 2)


def test_a_silent_nas_hangs_no_agent(box: Machine) -> None:
    box.run(f"{SILENCE}; systemctl restart edgek", timeout_s=300)
    until(box, "edgek why pod/nas | grep 'cannot use the share'")
    box.run("edgek rollout restart deployment/hello")
    box.run("edgek rollout status deployment/hello --timeout=10m", timeout_s=700)
    assert box.out("systemctl show -P NRestarts edgek") == "0\n"
    box.run("nft delete table inet nas")
    until(box, "! edgek why pod/nas | grep 'cannot use the share'")


def test_nothing_is_left(box: Machine) -> None:
    box.run("edgek host revoke share media")
    (left,) = (g for g in json.loads(box.out("edgek host list -o json"))["grants"] if g["name"])
    assert left["options"]["source"] == "127.0.0.1:/srv/nas/my 100%"
    box.run(f"{SILENCE}; edgek uninstall", timeout_s=900)
    found = "ls -A /mnt; find /etc/systemd /var/lib -name '*shares-*' -o -name '*.credentials'"
    assert box.out(f"{found}; ! grep edgek-shares /proc/1/mountinfo") == ""
    box.run(f"ls {LOGS}")
