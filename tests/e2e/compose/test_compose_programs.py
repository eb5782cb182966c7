"""`compose exec`, `run` and `cp` on a real host: whole streams, lost clients, data and reboots."""

import json
import os
import random
import signal
import subprocess

import pytest

from tests.e2e.conftest import NAME, cluster, hosts
from tests.support.pods import archives
from tests.support.polling import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
CLUSTER = f"{NAME[:7]}x"
FILE = """
x-base: &base {image: "${COMPOSE_PROJECT_NAME}:1", pull_policy: never, stop_grace_period: 0s}
services:
  my_app:
    <<: *base
    command: [sh, -c, "busybox --install -s /bin; test $$MARK != bad && exec sleep 9999"]
    restart: always
    environment: {PASSWORD: stated}
    volumes: ["data:/data"]
  tool: {<<: *base, profiles: [tools], depends_on: [my_app]}
volumes: {data: {}}
"""


@pytest.fixture(scope="module")
def host():
    with hosts(1, CLUSTER) as (only,):
        yield only


class Project:
    def __init__(self, host, name):
        self.host = host
        self.name = name
        self.folder = host.projects_dir / name
        self.folder.mkdir()
        (self.folder / "compose.yaml").write_text(FILE)
        self.build("first")

    def build(self, mark):
        file = self.folder / "image.tar"
        file.write_bytes(archives.docker(f"{self.name}:1", mark=mark))
        self.host.edgek("image", "import", str(file))

    def start(self, words, script=""):
        argv = [*self.host.prefix, "edgek", "compose", *words.split()]
        argv += ["sh", "-c", script] if script else []
        pipe = subprocess.PIPE
        return subprocess.Popen(argv, cwd=self.folder, stdin=pipe, stdout=pipe, stderr=pipe)

    def compose(self, words, script="", *, input=b"", code=0):
        """Run a command that must exit with `code`, and return its output."""
        client = self.start(words, script)
        out, self.errors = client.communicate(input, timeout=180)
        assert client.returncode == code, self.errors.decode()
        return out

    def log(self):
        return self.compose("exec my_app cat /data/log").decode().split()

    def one_offs(self):
        pods = self.host.json("get", "pods", "-n", self.name, "-l", "edgek.dev/compose-run")
        return [pod["status"]["phase"] for pod in pods["items"]]


@pytest.fixture(scope="module")
def shop(host):
    project = Project(host, "shop")
    assert b"my_app" in project.compose("run --rm tool busybox ping -c1 my_app")
    return project


@pytest.mark.parametrize("verb", ["exec", "run --rm -q"])
def test_binary_streams_arrive_whole_and_apart(shop, verb):
    data = random.Random(1).randbytes(20 << 20)
    out = shop.compose(f"{verb} my_app", "cat; echo end >&2; exit 7", input=data, code=7)
    assert len(out) == len(data)
    assert hash(out) == hash(data)
    assert shop.errors == b"end\n"
    assert shop.compose(f"{verb} my_app echo unread", input=data) == b"unread\n"
    assert shop.one_offs() == []


@pytest.mark.parametrize("verb", ["exec", "run --rm"])
def test_options_count_and_variables_stay_out_of_logs(host, shop, verb):
    script = "echo $(id -u) $(id -g) $PWD $PASSWORD $PLAIN"
    out = shop.compose(f"{verb} -u 33:44 -w /bin -e PLAIN=hunter2 my_app", script)
    assert out == b"33 44 /bin stated hunter2\n"
    assert "hunter2" not in host.log.read_text()
    for user in ("stranger", "99999999"):
        shop.compose(f"{verb} -u {user} my_app true", code=1)
        assert user.encode() in shop.errors
    until(lambda: len(host.json("get", "secrets", "-n", "shop")["items"]) == 1, shop.host.seen, 120)


def test_a_named_user_gets_its_groups_and_home_but_no_capabilities(shop):
    add = "echo www:x:33:34::/www:/bin/sh >> /etc/passwd; echo media:x:50:www >> /etc/group"
    shop.compose("exec my_app", add)
    out = shop.compose(
        "exec -u www my_app", "id -u; id -G; echo $HOME; grep CapEff /proc/$$/status"
    )
    assert out.decode().split() == ["33", "34", "50", "/www", "CapEff:", "0" * 16]


def test_root_is_refused_where_the_pod_forbids_it(host, shop):
    container = {"name": "c", "image": "shop:1", "command": ["sleep", "9999"]}
    spec = {"containers": [container], "securityContext": {"runAsNonRoot": True, "runAsUser": 5}}
    host.apply(
        json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec})
    )
    host.settled()
    for user in ("0", "root", ":5"):
        refused = host.run("edgek", "exec", "-u", user, "p", "--", "id", check=False)
        assert refused.returncode == 1
        assert "must not run as root" in refused.stderr
    dropped = host.run("edgek", "exec", "-u", "6", "p", "--", "cat", input="dump")
    assert "add -i" in dropped.stderr


def test_programs_outlive_their_clients(shop):
    script = "echo up; until test -e /data/go; do sleep 1; done; echo on; echo done >> /data/log"
    shop.compose("exec -d my_app", script)
    for verb in ("run --rm", "exec"):
        with shop.start(f"{verb} my_app", script) as client:
            assert client.stdout.readline() == b"up\n"
            client.kill()
    shop.compose("exec my_app touch /data/log /data/go")
    until(lambda: shop.log() == ["done"] * 3 and not shop.one_offs(), shop.host.seen, 120)


def test_a_lost_exec_has_no_input_and_may_write_any_amount(shop):
    shop.compose("exec my_app mkdir -m 777 /lost")
    script = "echo up; cat && seq 99999 && seq 99999 >&2 && touch /lost/done"
    with shop.start("exec -u 33 my_app", script) as client:
        assert client.stdout.readline() == b"up\n"
        client.kill()
    until(lambda: shop.compose("exec my_app ls /lost") == b"done\n", shop.host.seen, 120)


@pytest.mark.parametrize("program", ["sh", "sh /dev/tty"], ids=["keys", "lines"])
def test_a_lost_shell_finishes_its_command_and_drops_a_half_typed_one(shop, program):
    folder = shop.compose("exec my_app mktemp -d -p /").decode().strip()
    ours, theirs = os.openpty()
    argv = [*shop.host.prefix, "edgek", "compose", "exec", "-w", folder, "my_app", "sh", "-c"]
    argv.append(f"{program}; touch exited")
    with subprocess.Popen(argv, cwd=shop.folder, stdin=theirs, stdout=theirs) as client:
        os.close(theirs)
        os.write(ours, b"echo $((400+56)); sleep 2; seq 99999 && touch done\ntouch half")
        with open(ours, "rb") as screen:
            assert any(b"456" in line for line in screen)
            client.kill()
    until(lambda: b"exited" in shop.compose(f"exec my_app ls {folder}"), shop.host.seen, 120)
    assert shop.compose(f"exec my_app ls {folder}").split() == [b"done", b"exited"]


def test_an_interrupt_reaches_the_program(shop):
    with shop.start("run --rm my_app", "trap 'exit 5' INT; echo up; sleep 99 & wait") as client:
        assert client.stdout.readline() == b"up\n"
        client.send_signal(signal.SIGINT)
        assert client.wait(60) == 5


def test_copies_follow_the_same_rules_whether_or_not_the_service_runs(shop):
    (shop.folder / "tree").mkdir()
    (shop.folder / "tree/a").write_text("a")
    (shop.folder / "tree/link").symlink_to("a")
    for state in ("stop", "start"):
        shop.compose(state)
        for source, target in (("tree", ""), ("tree", ""), ("tree/.", "/tree"), ("tree/a", "/b")):
            shop.compose(f"cp {source} my_app:/data/{state}{target}")
        shop.compose(f"cp tree my_app:/data/{state}/b", code=1)
        shop.compose("cp tree/a my_app:/data/missing/", code=1)
        shop.compose(f"cp my_app:/data/{state}/b missing/", code=1)
        shop.compose("cp my_app:/data .")
        copy = shop.folder / "data" / state
        paths = sorted(str(path.relative_to(copy)) for path in copy.rglob("*"))
        assert paths == ["a", "b", "link", "tree", "tree/a", "tree/link"]
        assert os.readlink(copy / "link") == "a"


def test_archives_go_through_standard_input_and_output(shop):
    script = "mkdir -p /tmp/t/d; cd /tmp/t; echo a > d/a; ln d/a b; chown 7:8 b; tar -c d/a b"
    shop.compose("cp - my_app:/www", input=shop.compose("exec -T my_app", script))
    assert shop.compose("exec -T my_app", "busybox stat -c '%u:%g %h' /www/b") == b"7:8 2\n"
    archive = shop.compose("cp my_app:/www/d -")
    assert shop.compose("exec -T my_app", "tar -xO d/a", input=archive) == b"a\n"
    shop.compose("cp - my_app:/www", input=b"no archive", code=1)


def test_a_copy_that_a_restart_would_discard_gets_a_warning(shop):
    shop.compose("cp compose.yaml my_app:/data")
    assert b"in no volume" not in shop.errors
    shop.compose("cp compose.yaml my_app:/etc")
    assert b"in no volume" in shop.errors


def test_a_failed_update_also_undoes_the_migration_and_stops_one_offs(host):
    blog = Project(host, "blog")
    blog.compose("run --rm my_app", "echo $MARK >> /data/log")
    blog.compose("up -d")
    blog.build("bad")
    blog.compose("run --rm my_app", "echo $MARK >> /data/log")
    assert blog.log() == ["first", "bad"]
    with blog.start("run --no-deps tool", "echo up; sleep 999") as client:
        assert client.stdout.readline() == b"up\n"
        blog.compose("up -d", code=1)
        assert client.wait(60) == 1
    assert blog.log() == ["first"]
    host.edgek("delete", "namespace", "blog")


def test_a_one_off_outlasts_a_point_but_not_a_restore(host):
    wiki = Project(host, "wiki")
    wiki.compose("up -d")
    (wiki.folder / "backup").mkdir()
    wiki.compose("run -d -v ./backup:/backup my_app sleep 999")
    taken = host.run("edgek", "project", "snapshot", "wiki")
    assert "backup" not in taken.stdout + taken.stderr
    assert wiki.one_offs() == ["Running"]
    host.edgek("project", "restore", "wiki", taken.stdout.split()[-1], "--yes")
    assert wiki.one_offs() in ([], ["Failed"])
    host.edgek("delete", "namespace", "wiki")


def test_a_restore_ends_a_copy_into_the_service(host):
    news = Project(host, "news")
    news.compose("up -d")
    point = host.edgek("project", "snapshot", "news").split()[-1]
    archive = archives.tar({"whole": b"1", "half": bytes(4 << 20)})
    with news.start("cp - my_app:/data") as client:
        client.stdin.write(archive[: 2 << 20])
        client.stdin.flush()
        until(lambda: b"whole" in news.compose("exec my_app ls /data"), host.seen, 120)
        host.edgek("project", "restore", "news", point, "--yes")
        _, errors = client.communicate(archive[2 << 20 :], timeout=60)
    assert client.returncode == 1
    assert b"being moved or replaced" in errors
    assert host.json("volume", "ls", "news/data")["items"] == []
    host.edgek("delete", "namespace", "news")


def test_a_one_off_does_not_run_again_after_a_power_cut(host, shop):
    shop.compose("exec my_app rm -f /data/log")
    with shop.start(
        "run my_app", "echo once >> /data/log; sync /data /data/log; echo up; sleep 999"
    ) as client:
        assert client.stdout.readline() == b"up\n"
        cluster("kill", "node1", name=CLUSTER)
        assert client.wait(60) != 0
    cluster("restart", "node1", name=CLUSTER)
    until(lambda: shop.one_offs() == ["Failed"], shop.host.seen, 120)
    host.settled()
    assert shop.log() == ["once"]
