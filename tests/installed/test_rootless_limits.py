"""What worked under Docker works, or `up` says why not, and the way that it names works."""

from __future__ import annotations

import io
import json
import re
import tarfile
from pathlib import Path

import pytest

import edgek
from edgek.host.install import sample
from edgek.host.install.storage_driver import CONF
from tests.installed.harness import cache, environments
from tests.installed.harness.host import PATIENCE_S
from tests.support.polling import until

pytestmark = pytest.mark.long

SETUP = "useradd -m -G edgek pi; echo 'pi ALL=NOPASSWD: ALL' > /etc/sudoers.d/pi"
BUS = "/run/test-bus"
BUS_CONFIG = f"""<busconfig><listen>unix:path={BUS}/system_bus_socket</listen><auth>EXTERNAL</auth>
<policy context="default"><allow user="*"/><allow own="*"/><allow send_destination="*"/>
<allow receive_sender="*"/></policy></busconfig>"""
# Owns a name on the test's bus, and answers pings.
OWNER = f"""
import ctypes, sys
lib = ctypes.CDLL("libdbus-1.so.3")
lib.dbus_connection_open.restype = ctypes.c_void_p
bus = ctypes.c_void_p(lib.dbus_connection_open(b"unix:path={BUS}/system_bus_socket", None))
lib.dbus_bus_register(bus, None)
lib.dbus_bus_request_name(bus, sys.argv[1].encode(), 0, None)
while lib.dbus_connection_read_write_dispatch(bus, -1): pass
"""
PING = "dbus-send --system --print-reply --dest={} / org.freedesktop.DBus.Peer.Ping"
TRIAL = """
from types import SimpleNamespace as Has
from edgek.procedures.adopt.needs import trial
trial.processes.users = lambda _: [trial.User(1000, 1000, (1500,))]
container = Has(service="hub", variables={}, doc={"HostConfig": {"NetworkMode": "none"}})
binds = lambda _: {"/mnt/films": False, "/mnt/other": False}
plan = Has(record=Has(project="tele"), source=Has(containers=[container]), binds=binds)
print(*trial.run([plan], Has(say=print))["tele"])
"""


@pytest.fixture(scope="module")
def host(boot):
    host = boot("limits", docker=True)
    environments.install(host)
    host.run(SETUP)
    load(host, sample.IMAGE, sample.root_tar()).check_returncode()
    return host


def as_pi(host, project, script, typed=""):
    """Return the exit code and the output. With `typed`, the script has a terminal."""
    script = f'script -qec "{script}" /dev/null' if typed else script
    done = host.attempt(f"cd /home/pi/{project}; runuser -u pi -- {script} 2>&1", typed, 90)
    return done.returncode, done.stdout


def write(host, project, **keys):
    service = {"image": sample.IMAGE, "entrypoint": ["sleep", "9999"], "stop_signal": "SIGKILL"}
    text = json.dumps({"services": {"hub": service | keys}, "volumes": {"kept": {}}})
    host.run(f"su pi -c 'mkdir -p ~/{project}; cat > ~/{project}/compose.yaml'", text)


def up(host, project, flags="", typed="", **keys):
    write(host, project, **keys)
    code, said = as_pi(host, project, f"edgek compose up -d {flags}", typed)
    print(said)
    assert code == 0
    return said


def inside(host, project, script):
    return as_pi(host, project, f"edgek compose exec -T hub sh -c '{script}'")


def load(host, name, layer, **settings):
    archive = sample.as_image(name, layer, {"Env": ["PATH=/bin"], **settings})
    host.path("/root/image.tar").write_bytes(archive)
    return host.attempt("edgek image import image.tar")


def example(page, heading):
    text = Path(edgek.__file__).with_name("docs").joinpath(page).read_text()
    return re.search(rf"(?s)## {heading}\n.*?```\w+\n(.*?)```", text)[1]


def test_a_private_folder_that_is_mounted_read_only_gets_its_grant(host):
    host.run("install -d -g 1500 -m 750 /mnt/films /mnt/other; echo film > /mnt/films/a")
    keys = {"user": "1000:1000", "group_add": ["1500"], "volumes": ["/mnt/films:/media:ro"]}
    said = up(host, "tele", typed="\n\ny\n", **keys)
    assert said.count("Accept the risk?") == 2
    assert inside(host, "tele", "cat /media/a") == (0, "film\n")
    assert "grant" not in up(host, "tele", **keys)
    said = host.run(f"{environments.VENV}/bin/python -", TRIAL)
    assert re.findall(r"could not read (\S+):", said) == ["/mnt/other"]


def test_a_single_file_is_read_without_a_grant_and_written_with_it(host):
    host.run("mkdir -p /srv/notes; echo note > /srv/notes/a")
    write(host, "notes", volumes=["/srv/notes/a:/a"])
    code, said = as_pi(host, "notes", "edgek compose up -d --yes")
    assert code == 1
    assert "hub cannot write to /srv/notes/a" in said
    assert "to accept that, add --trust-edgek" in said
    assert set(re.findall(r"host folder (\S+)", said)) == {"/srv/notes"}
    assert "mount it with `:ro`" in said
    up(host, "notes", "--yes", volumes=["/srv/notes/a:/a:ro"])
    assert inside(host, "notes", "cat /a") == (0, "note\n")
    said = up(host, "notes", typed="\ny\n", volumes=["/srv/notes/a:/a"])
    as_pi(host, "notes", re.search("`(edgek compose restart)`", said)[1])
    inside(host, "notes", "echo more >> /a")
    assert host.run("cat /srv/notes/a") == "note\nmore\n"


def test_enter_at_each_question_starts_a_project_in_an_open_home(host):
    host.run("chmod 755 /home/pi")
    assert "Close it" in up(host, "blog", typed="\n\n", volumes=["./data:/data"])
    assert inside(host, "blog", "touch /data/a") == (0, "")


def test_a_corrected_mount_names_the_volume_that_has_the_data(host):
    load(host, "localhost/db:18", sample.root_tar(), Volumes={"/db": {}}).check_returncode()
    up(host, "pg", image="localhost/db:18", volumes=["kept:/db/data"])
    inside(host, "pg", "echo row > /db/rows")
    write(host, "pg", image="localhost/db:18", volumes=["kept:/db"])
    code, said = as_pi(host, "pg", "edgek compose up -d")
    assert (code, "hub leaves its data in the volume hub-db" in said) == (1, True)
    up(host, "pg", "--switch-data hub-db=kept", image="localhost/db:18", volumes=["kept:/db"])
    host.run("edgek volume export pg/hub-db - | edgek volume import pg/kept - --replace")
    until(lambda: inside(host, "pg", "cat /db/rows") == (0, "row\n"), "the rows", PATIENCE_S)
    assert "taken its place" not in host.attempt("edgek status").stdout


def test_raw_sockets_work_with_a_lan_address_and_not_in_the_hosts_network(host):
    keys = {"cap_add": ["NET_ADMIN"], "volumes": ["kept:/config"]}
    said = up(host, "home", "--yes", network_mode="host", privileged=True, **keys)
    assert said.count("cannot open raw sockets") == 1
    arping = "busybox arping -U -c1 -I {} 192.0.2.53"
    route = "busybox ip route add 192.0.2.99 dev lo"
    assert "not permitted" in inside(host, "home", arping.format("eth0"))[1]
    assert "not permitted" in inside(host, "home", route)[1]
    assert "raw sockets" not in up(host, "home", **keys)
    host.run("edgek host lan eth0; edgek apply -f -", example("host-access.md", "Raw sockets"))
    until(lambda: inside(host, "home", arping.format("net1"))[0] == 0, "a raw socket", PATIENCE_S)
    assert inside(host, "home", route) == (0, "")


def test_the_manuals_proxy_opens_one_name_of_a_bus(host, tmp_path):
    cache.sh("sh", "-c", "apt-get download xdg-dbus-proxy && dpkg -x *.deb .", cwd=tmp_path)
    cache.sh("cp", tmp_path / "usr/bin/xdg-dbus-proxy", host.path("/usr/bin"))
    host.run(f"mkdir -p {BUS}; cat > bus.conf", BUS_CONFIG)
    host.run("systemd-run -p Type=forking dbus-daemon --fork --config-file=/root/bus.conf")
    host.run("cat > owner.py", OWNER)
    host.run("for n in bluez other; do systemd-run python3 /root/owner.py org.$n; done")
    programs = sample.programs_tar(["/bin/sh", "/bin/sleep", "/usr/bin/dbus-send"])
    load(host, "localhost/bus:1", programs).check_returncode()
    write(host, "bus", image="localhost/bus:1", volumes=["/run/dbus:/run/dbus:ro"])
    assert "see D-Bus in" in as_pi(host, "bus", "edgek compose --dry-run up -d")[1]
    up(host, "bus", image="localhost/bus:1", volumes=[f"{BUS}:/run/dbus:ro"])
    assert "Did not receive a reply" in inside(host, "bus", PING.format("org.bluez"))[1]
    unit = example("host-access.md", "D-Bus").replace("/run/dbus", BUS)
    host.run("cat > /etc/systemd/system/bluetooth-proxy.service", unit)
    host.run("systemctl enable --now bluetooth-proxy")
    said = up(host, "bus", image="localhost/bus:1", volumes=["/run/bluetooth-proxy:/run/dbus:ro"])
    assert "Warning" not in said
    host.run("systemctl restart bluetooth-proxy")
    assert "method return" in inside(host, "bus", PING.format("org.bluez"))[1]
    assert "ServiceUnknown" in inside(host, "bus", PING.format("org.other"))[1]


def test_adopt_opens_private_files_and_names_what_it_cannot_give(host):
    host.path("/root/old.tar").write_bytes(
        sample.as_image("localhost/old:1", with_owners(80000), {})
    )
    host.run("mkdir /mnt/music; echo song | install -g 1500 -m 640 /dev/stdin /mnt/music/a")
    keys = {"image": "localhost/old:1", "network_mode": "host", "user": "1000:1500"}
    write(host, "old", volumes=["/mnt/music:/music:ro"], **keys)
    host.run("docker load -i old.tar; cd /home/pi/old; docker compose up -d")
    plan = " ".join(host.run("edgek adopt --dry-run old").split())
    assert "cannot open raw sockets" in plan
    assert "hub reads /mnt/music as uid 1000" in plan
    host.run("edgek adopt --yes old")
    assert inside(host, "old", "cat /music/a") == (0, "song\n")


def with_owners(high):
    layer = io.BytesIO(sample.root_tar())
    with tarfile.open(fileobj=layer, mode="a") as tar:
        for name, uid in {"high": high, "low": 999}.items():
            member = tarfile.TarInfo(name)
            member.uid = uid
            tar.addfile(member)
    return layer.getvalue()


def test_only_the_file_with_a_high_uid_becomes_roots(host):
    load(host, "localhost/high:1", with_owners(1516583083)).check_returncode()
    up(host, "high", image="localhost/high:1")
    assert inside(host, "high", "busybox stat -c %u /high /low") == (0, "0\n999\n")


def test_an_earlier_store_names_the_high_uid_and_the_manual_mends_it(host):
    def import_after_reboot():
        host.reboot()
        until(lambda: not host.attempt("edgek image ls").returncode, "the agent", PATIENCE_S)
        return load(host, "localhost/high:2", with_owners(70000))

    host.run(f"sed -i /ignore_chown/d /var/lib/edgek/{CONF}")
    assert "see High ids" in import_after_reboot().stderr
    host.run(f"cat > /var/lib/edgek/{CONF}", example("images.md", "High ids"))
    assert import_after_reboot().returncode == 0
