"""`edgek host` on Debian 13. The tests share one host, and leave their grants for the last test."""

from __future__ import annotations

import json
import shlex

import pytest

from edgek.cli import manual
from tests.installed.harness import cache, environments
from tests.installed.harness.host import AS_EDGEK, PATIENCE_S
from tests.support.network.netns import Namespace
from tests.support.paths import ROOT
from tests.support.pods import cdi
from tests.support.polling import until

pytestmark = pytest.mark.long

IMAGE = "localhost/edgek-hello:1"
# What a grant could leave behind.
TRACES = """
    find /etc /dev /mnt /var/lib -xdev -maxdepth 4 -path '*edgek*' \
      ! -path /var/lib/edgek ! -path '/var/lib/edgek/*' ! -path '/dev/shm/*'
    find /var/log -maxdepth 1 -lname '*edgek*'
    systemctl list-units --all --plain --no-legend --state=active | cut -d' ' -f1 | grep edgek || :
    findmnt --list --noheadings --output TARGET | grep -v ^/run/credentials | sort
    cat /proc/sys/net/ipv4/ip_unprivileged_port_start
"""


@pytest.fixture(scope="module")
def host(boot):
    host = boot("grants")
    host.traces = host.run(TRACES)
    environments.install(host, "--sample")
    host.run("edgek delete deployment/hello service/hello")
    return host


def apply_pod(host, name, container, **spec):
    containers = [{"name": "c", "image": IMAGE, **container}]
    spec = {"terminationGracePeriodSeconds": 0, "containers": containers, **spec}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    host.run("edgek apply -f -", json.dumps(pod))


def test_a_pod_starts_after_the_commands_that_why_prints(host):
    agent = host.invocations()
    serve = "grep CapEff /proc/self/status > /tmp/caps; exec httpd -f -p 81 -h /tmp"
    container = {
        "command": ["sh", "-c", serve],
        "ports": [{"containerPort": 81}],
        "securityContext": {"privileged": True},
    }
    apply_pod(host, "low", container, hostNetwork=True)
    commands = ("edgek host host-network --lowest-port 81", "edgek host privileged")
    why = host.attempt("edgek why pod/low").stdout
    for command in commands:
        assert f"`sudo {command}`" in why
        host.run(f"{command} && {command}")

    ask = "curl -fsS http://127.0.0.1:81/caps"
    until(lambda: host.attempt(ask).returncode == 0, "the pod's port 81", PATIENCE_S)
    assert int(host.run(ask).split()[1], 16).bit_count() > 30
    assert host.invocations() == agent
    assert "no NetworkPolicy applies" in host.run("runuser -u nobody -- edgek host list")
    assert "as root" in host.attempt("runuser -u edgek -- edgek host revoke privileged").stderr

    host.run("edgek host revoke privileged")
    warned = "could not start again"
    until(lambda: warned in host.attempt("edgek status").stdout, "the warning", PATIENCE_S)
    host.run(f"{ask} && edgek delete pod/low")


def follow_why(host, pod, *types):
    for type in types:
        command = f"`sudo edgek host {type}`"
        until(
            lambda c=command: c in host.attempt(f"edgek why pod/{pod}").stdout, command, PATIENCE_S
        )
        assert "other pods" in host.run(f"edgek host {type} && edgek host {type}")
    host.run(f"edgek wait pod/{pod} --for=condition=Ready --timeout=120s")
    return lambda script: host.run(f"edgek exec -i {pod} -- sh", script)


def host_paths(**paths):
    return [{"name": name, "hostPath": {"path": path}} for name, path in paths.items()]


def test_an_exporter_sees_the_hosts_processes_and_mounts_but_no_other_files(host):
    host.run("mkdir -p /mnt/early /mnt/late && mount -t tmpfs tmpfs /mnt/early")
    apply_pod(host, "other", {"command": ["sleep", "4711"]})
    mounts = [
        {"name": "root", "mountPath": "/host", "readOnly": True},
        {"name": "proc", "mountPath": "/hproc", "readOnly": True},
        {"name": "own", "mountPath": "/host/media"},
    ]
    mounts[0]["mountPropagation"] = "HostToContainer"
    container = {
        "command": ["sh", "-c", "setsid sleep 4712 & exec sleep 600"],
        "volumeMounts": mounts,
        "securityContext": {"capabilities": {"add": ["SYS_PTRACE"]}},
    }
    volumes = [*host_paths(root="/", proc="/proc"), {"name": "own", "emptyDir": {}}]
    apply_pod(host, "exporter", container, hostPID=True, volumes=volumes)
    inside = follow_why(host, "exporter", "host-pid", "host-mounts")
    host.run("edgek wait pod/other --for=condition=Ready --timeout=120s")

    assert inside("cat /proc/1/comm /hproc/1/comm /host/proc/1/comm") == "systemd\n" * 3
    others = host.run("pgrep -f '^sleep 4711'; pgrep -x conmon; pgrep -u edgek -x systemd").split()
    answers = inside("".join(f"ls /proc/{pid}/root/ 2>&1 || :\n" for pid in others))
    assert "Permission denied" in answers
    assert "bin" not in answers.split()
    assert inside("ls -A /host/var/lib/edgek; ls -A /host/run/edgek") == "pods\n"
    assert "Read-only" in inside("touch /host/mnt/early/file 2>&1; touch /host/media/file")
    host.run("mount -t tmpfs tmpfs /mnt/late && echo new > /mnt/late/file")
    assert inside("cat /host/mnt/late/file") == "new\n"
    host.run("umount /mnt/early /mnt/late")
    assert inside("grep -E ' /host/mnt/(early|late) ' /proc/mounts || :") == ""

    host.run("pgrep -f '^sleep 4712' && edgek delete pod/exporter pod/other")
    until(lambda: host.attempt("pgrep -f '^sleep 4712'").returncode, "the child's end", PATIENCE_S)


def test_a_log_shipper_finds_the_logs_at_the_paths_of_kubernetes(host):
    paths = {"log": "/var/log", "pods": "/var/log/pods", "docker": "/var/lib/docker/containers"}
    paths["id"] = "/etc/machine-id"
    mounts = [{"name": name, "mountPath": path} for name, path in paths.items()]
    mounts.append({"name": "pods", "mountPath": "/pods"})
    container = {"command": ["sh", "-c", "echo hi; exec sleep 600"], "volumeMounts": mounts}
    apply_pod(host, "shipper", container, volumes=host_paths(**paths))
    inside = follow_why(host, "shipper", "logs")

    pod = host.get("pod shipper")
    id = pod["status"]["containerStatuses"][0]["containerID"].removeprefix("podman://")
    by_pod = f"/pods/default_shipper_{pod['metadata']['uid']}/c/0.log"
    both = f"cat /var/log/containers/shipper_default_c-{id}.log /var/log{by_pod}"
    until(lambda: host.attempt(both).stdout.count(" stdout F hi\n") == 2, "the links", PATIENCE_S)
    assert inside(f"{both} {by_pod}").count(" stdout F hi\n") == 3
    assert "Read-only" in inside(f"rm -f /var/log{by_pod} 2>&1 || :")

    journal = "head -c 8 /var/log/journal/$(cat /etc/machine-id)/system.journal"
    assert "Permission denied" in inside(f"{journal} 2>&1 || :")
    guide = (ROOT / "edgek/docs/host-access.md").read_text()
    host.run(guide.partition("## The host's journal")[2].split("```")[1].removeprefix("sh"))
    assert inside(journal) == "LPKSHHRH"  # The signature of a journal file.
    host.run("journalctl --rotate")
    assert inside(journal) == "LPKSHHRH"

    host.run("edgek delete pod/shipper")
    until(
        lambda: "shipper" not in host.run("ls /var/log/{pods,containers}/"), "no links", PATIENCE_S
    )


def test_any_user_opens_a_granted_device_by_class_by_host_path_and_by_its_link(host):
    """The rig has no udev, so the test does its part. See tests/machine."""
    link = "/dev/serial/by-id/usb-stick"
    host.run("mknod -m 660 /dev/ttyUSB0 c 1 5 && mkdir -p /dev/serial/by-id")
    host.run(f"ln -s ../../ttyUSB0 {link}")
    opens = f"exec 3<>{link} 4<>/dev/ttyUSB0 5<>/stick 6<>/ids/usb-stick && echo OPENED; sleep 1000"
    paths = {"stick": "/dev/ttyUSB0", "ids": "/dev/serial/by-id"}
    container = {
        "command": ["sh", "-c", opens],
        "resources": {"limits": {"edgek.dev/serial": 1}},
        "volumeMounts": [{"name": name, "mountPath": f"/{name}"} for name in paths],
    }
    volumes = [{"name": name, "hostPath": {"path": path}} for name, path in paths.items()]
    user = {"runAsUser": 1000, "fsGroup": 2000}
    apply_pod(host, "stick", container, volumes=volumes, securityContext=user)
    assert "--class edgek.dev/serial`" in host.attempt("edgek why pod/stick").stdout
    assert link in host.run("edgek get devices | grep ttyUSB0")
    host.run("edgek host device '/dev/serial/by-id/*' --class serial")
    until(
        lambda: "OPENED" in host.attempt("edgek logs stick").stdout, "the open device", PATIENCE_S
    )
    row = host.run("edgek get devices | grep ttyUSB0").split()
    assert (row[2], row[-1]) == ("edgek.dev/serial", "granted")

    # The rig's /sys is read-only, so a privileged container starts only on the host's network.
    host.run("edgek host privileged && edgek host host-network --lowest-port 81")
    views = {"all": "/dev", "mounted": "/dev", "beside": "/host/dev"}
    sleeper = {"image": IMAGE, "command": ["sleep", "1000"]}
    containers = [
        {"name": name, **sleeper, "volumeMounts": [{"name": "dev", "mountPath": at}]}
        for name, at in views.items()
    ]
    containers[0] |= {"volumeMounts": [], "securityContext": {"privileged": True}}
    spec = {"volumes": host_paths(dev="/dev"), "securityContext": user, "hostNetwork": True}
    apply_pod(host, "views", {}, containers=containers, **spec)
    host.run("edgek wait pod/views --for=condition=Ready --timeout=120s")
    in_views = " && ".join(
        f"edgek exec views -c {name} -- head -c 1 {at}/ttyUSB0 {at}/serial/by-id/usb-stick"
        for name, at in views.items()
    )
    host.run(in_views)
    assert "started before" not in host.run("edgek why pod/views")

    udev = "MAJOR=1 MINOR=5 /opt/edgek/venv/bin/python -m edgek.host.install.grants.device"
    host.run(f"mv /dev/ttyUSB0 /dev/pulled && ACTION=remove {udev}")
    until(lambda: "waits for" in host.attempt("edgek why pod/stick").stdout, "the stop", PATIENCE_S)
    assert "Unsettled" in host.attempt("edgek status").stdout
    host.run(f"mv /dev/pulled /dev/ttyUSB0 && ACTION=add {udev}")
    host.run("edgek wait pod/stick --for=condition=Ready --timeout=300s")
    until(
        lambda: "OPENED" in host.attempt("edgek logs stick").stdout, "the device again", PATIENCE_S
    )
    late = [f"container {name} started before it could get /dev/ttyUSB0" for name in views]
    until(lambda: all(map(host.run("edgek why pod/views").count, late)), "the warning", PATIENCE_S)
    assert not any(c["restartCount"] for c in host.get("pod views")["status"]["containerStatuses"])

    at_boot = f"c /dev/ttyUSB0 660 - - - 1:5\nL {link} - - - - ../../ttyUSB0\n"
    host.run("cat > /etc/tmpfiles.d/stick.conf; sync /etc/tmpfiles.d/stick.conf", at_boot)
    host.cut_power_and_boot()
    opens = f"edgek exec stick -- head -c 1 {link} /stick /ids/usb-stick"
    until(lambda: host.attempt(opens).returncode == 0, "the device after a boot", PATIENCE_S)
    until(lambda: host.attempt(in_views).returncode == 0, "the views after a boot", PATIENCE_S)
    until(
        lambda: "DevicesCurrent" not in str(host.get("pod views")),
        "the end of the warning",
        PATIENCE_S,
    )
    host.run("edgek delete pod/stick pod/views && edgek host revoke privileged")

    host.run("mknod -m 600 /dev/screen c 4 1")  # Nothing opens it.
    container = {**sleeper, "volumeMounts": [{"name": "screen", "mountPath": "/screen"}]}
    apply_pod(host, "screen", container, volumes=host_paths(screen="/dev/screen"))
    reason = "/dev/screen gives control of the host"
    until(lambda: reason in host.attempt("edgek status").stdout, "the reason", PATIENCE_S)
    assert "host device" not in host.attempt("edgek status; edgek why pod/screen").stdout
    host.run("edgek delete pod/screen && rm /dev/screen")


SHARE = """
    echo app:x:1000:1000::/:/bin/sh >> /etc/passwd
    chown -R 1000:1000 /data /part
    echo root > /data/by-root
    su app -c 'cd /data; echo pod >> old/file; mkdir -m 700 own; echo pod > own/file
               chmod 600 own/file; cp /bin/busybox suid; chmod 4755 suid; echo pod > /part/file'
    exec sleep 1000
"""


def test_a_login_and_its_pods_change_each_others_files(host):
    folder = '/home/pi/my "50%" $media'
    quoted = shlex.quote(folder)

    def login(script):
        return host.run("runuser -u pi -- sh -e", f"cd {quoted}; {script}")

    def start(name, script, **container):
        mounts = [
            {"name": "v", "mountPath": "/data"},
            {"name": "v", "mountPath": "/part", "subPath": f"new/{name}"},
        ]
        container |= {"command": ["sh", "-ec", script], "volumeMounts": mounts}
        apply_pod(host, name, container, volumes=[{"name": "v", "hostPath": {"path": folder}}])

    def told(name, command):
        until(lambda: command in host.attempt(f"edgek why pod/{name}").stdout, command, PATIENCE_S)

    host.run(f"useradd -mu 1000 pi; chmod 700 /home/pi; runuser -u pi -- mkdir -p {quoted}/old")
    login("echo login > old/file; chmod 600 old/file")
    for refused in ("/home/pi", "/home/pi/.ssh", "/etc/media"):
        assert "Name a folder" in host.attempt(f"edgek host folder {refused}").stderr
    give = f"edgek host folder {quoted}"
    for opens, closes in (
        ("chmod 701 /home/pi", "chmod 700 /home/pi"),
        ("chgrp edgek /home/pi; chmod 710 /home/pi", "chgrp pi /home/pi"),
        (f"mkdir /mnt/second; mount --bind {quoted}/old /mnt/second", "umount /mnt/second"),
    ):
        host.run(opens)
        assert "allows setuid files" in host.attempt(give).stderr
        host.run(closes)
    start("puid", SHARE, env=[{"name": "PUID", "value": "1000"}])
    told("puid", f"sudo edgek host folder {quoted}")
    host.run(give)
    until(lambda: host.exists(f"{quoted}/new/puid/file"), "the pod's files", PATIENCE_S)

    assert login("stat -c %U:%a old/file own/file new/puid") == "pi:600\npi:600\npi:755\n"
    login("for file in by-root own/file new/puid/file later; do echo login >> $file; done")
    change = "cd /data; cat old/file own/file; echo pod >> later; rm -r old by-root"
    seen = host.run(f"edgek exec puid -- su app -c 'set -e; {change}'")
    assert seen == "login\npod\npod\nlogin\n"
    assert host.attempt("edgek exec puid -- chown 33 /data/later").returncode != 0
    assert "nosuid" in host.run(f"findmnt -no OPTIONS {quoted}")
    # The pod's setuid file is out of edgek's reach also where the nosuid mount is absent.
    assert login("stat -c %U:%a suid") == "pi:4755\n"
    host.run("mount --bind /home /mnt/second")
    bare = shlex.quote(folder.replace("/home", "/mnt/second") + "/suid")
    assert "nosuid" not in host.run(f"findmnt -no OPTIONS -T {bare}")
    for user in ("", "podman unshare", "podman unshare setpriv --reuid 1000"):
        assert "Permission denied" in host.attempt(f"{AS_EDGEK} {user} stat {bare}").stderr
    host.run("umount /mnt/second")

    script = "echo www >> /data/own/file; touch /part/file; exec sleep 1000"
    start("www", script, securityContext={"runAsUser": 33})
    told("www", f"{quoted} --uid 33")
    host.run(f"edgek host folder {quoted} --uid 33")
    until(lambda: host.exists(f"{quoted}/new/www/file"), "the second pod's file", PATIENCE_S)
    assert login("cat later own/file") == "login\npod\npod\nlogin\nwww\n"

    revoke = f"edgek host revoke folder {quoted}"
    assert "Stop what uses it" in host.attempt(revoke).stderr
    host.run("edgek delete pod/puid pod/www")
    until(lambda: host.attempt(revoke).returncode == 0, "the end of the containers", PATIENCE_S)
    assert login("stat -c %U:%a suid; rm -r own new") == "pi:755\n"

    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    size = {"storage": "1Gi"}
    for kind, more in {
        "PersistentVolume": {"capacity": size, "hostPath": {"path": "/home/pi/made"}},
        "PersistentVolumeClaim": {"resources": {"requests": size}, "volumeName": "made"},
    }.items():
        made = {"apiVersion": "v1", "kind": kind, "metadata": {"name": "made"}, "spec": spec | more}
        host.run("edgek apply -f -", json.dumps(made))
    volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "made"}}]
    apply_pod(host, "made", {"volumeMounts": [{"name": "v", "mountPath": "/v"}]}, volumes=volumes)
    remedy = "Next: on host grants, run `sudo edgek host folder /home/pi/made --keep-owners`"
    until(lambda: remedy in host.attempt("edgek why pvc/made").stdout, remedy, PATIENCE_S)
    assert "volume recover" not in host.attempt("edgek why pvc/made").stdout
    host.run("edgek host folder /home/pi/made --keep-owners")
    host.run("edgek wait pod/made --for=condition=Ready --timeout=200s")
    host.run("edgek delete pod/made pvc/made pv/made")


def test_a_folder_grant_leaves_later_disks_and_the_shares_alone(host):
    give = "edgek host folder --user 1234 --trust-edgek /home/data/disk/media"
    host.run("mkdir -p /home/data/disk; echo 'x /home/data/disk tmpfs noauto' >> /etc/fstab")
    assert "/home/data/disk, which is not mounted" in host.attempt(give).stderr
    host.run("sed -i '$d' /etc/fstab")
    for disk in ("/home/data/disk/media", "/home/data/disk"):
        host.run(f"{give} && mount -t tmpfs x {disk} && touch {disk}/file")
        assert f"is on {disk} now" in host.attempt(give).stderr
        host.run(f"edgek host revoke folder /home/data/disk/media && rm {disk}/file")
        host.run(f"umount {disk} && umount /home/data/disk/media")
    refused = host.attempt("edgek host folder --user 1234 /mnt/edgek-shares/nas")
    assert "is for `edgek host share`" in refused.stderr


def test_dnsmasq_in_a_pod_gives_a_lease_also_after_its_host_has_lost_power(host, boot):
    guide = manual.section(manual.text("host-access"), "For a whole pod")
    doomed, client = boot("doomed"), Namespace("client")
    environments.install(doomed)
    doomed.run("edgek join -", host.run("edgek token create"))
    for each in (host, doomed):
        with cache.dnsmasq().open("rb") as archive:
            cache.sh(*each.command("sh", "-c", "cat > dnsmasq.tar"), stdin=archive)
        until(
            lambda each=each: not each.attempt("edgek image import dnsmasq.tar").returncode,
            "the import",
            PATIENCE_S,
        )
    host.run("edgek apply -f -", guide.partition("```yaml\n")[2].partition("```")[0])
    command = "`sudo edgek host lan INTERFACE`"
    until(
        lambda: command in host.attempt("edgek why deployment/dhcp").stdout,
        "the command",
        PATIENCE_S,
    )

    def leased():
        said = client.sh("busybox udhcpc -i lan0 -fnq -t 2 -T 2 -s /bin/true 2>&1", check=False)
        return "obtained from 192.0.2.53" in said

    with client:
        switch = json.loads((host.folder / "plug.json").read_text())["switch"]
        cable = f"link add client up master lan type veth peer lan0 netns {client.name}"
        cache.sh("ip", "-n", switch, *cable.split())
        client.sh("ip link set lan0 up")
        doomed.run("edgek host lan eth0")
        until(leased, "a lease from the first host", PATIENCE_S)
        host.run("edgek host lan eth0")
        doomed.down()
        until(leased, "a lease from the second host", PATIENCE_S)

    host.run("edgek expose deployment/dhcp --port 53")  # dnsmasq asks the cluster's DNS for it.
    ask = "busybox nslookup -type=a dhcp.default.svc.cluster.local 192.0.2.53"
    until(
        lambda: host.service_address("dhcp") in host.attempt(ask).stdout, "its answer", PATIENCE_S
    )
    again = {"command": ["sh", "-c", f"until {ask.removeprefix('busybox ')}; do sleep 1; done"]}
    apply_pod(host, "neighbour", again, restartPolicy="Never", nodeName="grants")
    until(
        lambda: host.get("pod neighbour")["status"]["phase"] == "Succeeded",
        "a pod's query",
        PATIENCE_S,
    )
    (pod,) = host.get("pods -l app=dhcp --field-selector spec.nodeName=grants")["items"]
    assert "NetworkPolicies" in host.attempt(f"edgek why pod/{pod['metadata']['name']}").stdout
    host.run("edgek node remove doomed --force --yes")
    host.run("edgek delete pod/neighbour deployment/dhcp service/dhcp workloadpolicy/dhcp")


def test_gpus_of_a_cdi_spec_are_counted_and_then_shared(host):
    def start(name):
        look = ["sh", "-c", f"{cdi.LOOK.format(dev='/dev')}; exec sleep 600"]
        container = {"command": look, "resources": {"limits": {cdi.GPU: 1}}}
        user = {"runAsUser": 1000}
        apply_pod(host, name, container, runtimeClassName="nvidia", securityContext=user)

    def sees(name, gpus):
        logs = f"edgek logs {name}"
        until(
            lambda: host.attempt(logs).stdout == f"{gpus},void,driver\n",
            f"{name}'s GPUs",
            PATIENCE_S,
        )

    start("one")
    assert "`sudo nvidia-ctk cdi generate" in host.attempt("edgek why pod/one").stdout
    host.run(cdi.install_driver("/dev", "/opt/driver"))
    spec = json.dumps(cdi.spec("/dev", "/opt/driver", "0.7.0"))
    host.run("mkdir -p /run/cdi && cat > /run/cdi/nvidia.yaml", spec)
    sees("one", "gpu0")
    assert f"{cdi.GPU}=1" in host.run("edgek get devices")

    host.run(f"edgek host device /dev/nvidiactl --class {cdi.GPU} --shared")
    until(
        lambda: host.get("node grants")["status"]["capacity"][cdi.GPU] == "100",
        "shares",
        PATIENCE_S,
    )
    start("both")
    sees("both", "gpu0,gpu1")
    host.run("edgek delete pod one both")

    host.run("chmod 660 /dev/nvidia*")
    start("closed")
    until(
        lambda: "mode 0666" in host.attempt("edgek why pod/closed").stdout, "the remedy", PATIENCE_S
    )
    host.run("edgek delete pod closed")


def test_install_repairs_the_grants_and_uninstall_leaves_nothing_of_them(host):
    host.run("edgek host host-network --lowest-port 80")
    grants, file = host.run("edgek host list"), "/etc/sysctl.d/90-edgek-host-network.conf"
    assert "could not be repaired" not in host.run(f"rm {file}; edgek install")
    assert host.run(f"cat {file}") == "net.ipv4.ip_unprivileged_port_start = 80\n"
    assert host.run("edgek host list") == grants

    host.run("edgek uninstall")
    assert host.run(TRACES) == host.traces
