"""A container's files, in an image whose only file is a static `sleep`. Also late attaches."""

import io
import json
import os
import shutil
import stat
import subprocess
import tarfile
from pathlib import Path

import pytest

from tests.support.pods import archives
from tests.support.polling import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]
NAMESPACE = "bare"
TOOLS = "localhost/bare-tools:1"
PODS = """
apiVersion: v1
kind: Namespace
metadata: {name: bare}
---
apiVersion: v1
kind: Secret
metadata: {name: key, namespace: bare}
stringData: {key: hidden}
---
apiVersion: v1
kind: Pod
metadata: {name: bare, namespace: bare}
spec:
  terminationGracePeriodSeconds: 0
  volumes:
    - {name: work, emptyDir: {}}
    - {name: memory, emptyDir: {medium: Memory}}
    - {name: key, secret: {secretName: key, defaultMode: 0400}}
  initContainers:
    - name: fill
      image: localhost/bare-tools:1
      command: [sh, -c, "cd /work; echo hi > note; echo root > own; busybox chmod 600 own;
        busybox mkfifo fifo; busybox ln -s /marker abs; busybox ln -s /etc/passwd host;
        busybox ln -s /proc/1/root out; echo ram > /memory/note"]
      volumeMounts: [{name: work, mountPath: /work}, {name: memory, mountPath: /memory}]
  containers:
    - name: root
      image: localhost/bare:1
      command: [/sleep, "9999"]
      volumeMounts:
        - {name: work, mountPath: /work}
        - {name: work, mountPath: /frozen, readOnly: true}
        - {name: work, mountPath: /single, subPath: note}
        - {name: key, mountPath: /key}
    - name: user
      image: localhost/bare:1
      command: [/sleep, "9999"]
      securityContext: {runAsUser: 1000, runAsGroup: 1001, runAsNonRoot: true}
      volumeMounts: [{name: work, mountPath: /work}, {name: key, mountPath: /key}]
    - name: crash
      image: localhost/bare:1
      command: [/sleep, nonsense]
      securityContext: {runAsUser: 1000}
      volumeMounts: [{name: work, mountPath: /work}, {name: memory, mountPath: /memory}]
"""


def layer():
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as made:
        made.add(Path(shutil.which("busybox")).resolve(), "sleep")
    return data.getvalue()


class Bare:
    def __init__(self, node):
        self.node = node
        self.folder = node.projects_dir / "bare"

    def run(self, words, *more, **options):
        verb, *rest = words.split()
        argv = (verb, *rest[:1], "-n", NAMESPACE, *rest[1:], *more)
        return self.node.run("edgek", *argv, cwd=self.folder, **options)

    def out(self, words, *more, **options):
        return self.run(words, *more, **options).stdout

    def refusal(self, words):
        done = self.run(words, check=False)
        assert done.returncode == 1, done
        return done.stderr

    def entries(self, words):
        return {
            it["name"]: it for it in json.loads(self.out(f"volume ls {words} -o json"))["items"]
        }


@pytest.fixture(scope="module")
def bare(node):
    it = Bare(node)
    it.folder.mkdir()
    for name, contents in (("localhost/bare:1", layer()), (TOOLS, b"")):
        (it.folder / "image.tar").write_bytes(archives.docker(name, layer=contents))
        node.edgek("image", "import", str(it.folder / "image.tar"))
    node.apply(PODS)

    def has_started():
        states = node.json("get", "pod", "bare", "-n", NAMESPACE)["status"].get("containerStatuses")
        return states and all(s["ready"] or s["restartCount"] for s in states)

    until(has_started, node.seen, 120)
    yield it
    node.edgek("delete", "namespace", NAMESPACE)


def test_a_tree_goes_in_and_out_as_the_containers_user(bare):
    (bare.folder / "tree/sub").mkdir(parents=True)
    data = os.urandom(1 << 20)
    (bare.folder / "tree/sub/big").write_bytes(data)
    (bare.folder / "tree/sub/big").chmod(0o750)
    (bare.folder / "tree/link").symlink_to("sub")
    bare.run("cp tree bare:/work -c user")
    big = bare.entries("pod/bare:/work/tree/link -c root")["big"]
    assert (big["uid"], big["gid"], big["mode"]) == (1000, 1001, "-rwxr-x---")
    assert "/work/tree/link is skipped" in bare.run("cp bare:work/tree back").stderr
    assert (bare.folder / "back/sub/big").read_bytes() == data
    assert os.listdir(bare.folder / "back") == ["sub"]
    assert "tree/sub" in bare.out("volume du pod/bare:/work/tree")
    remedy = "edgek volume ls -n bare -c user pod/bare:/work/tree"
    assert remedy in bare.refusal("volume cat pod/bare:/work/tree -c user")

    (bare.folder / "more/tree/link").mkdir(parents=True)
    (bare.folder / "more/tree/link/added").write_text("through")
    assert "is a link" in bare.refusal("cp more/tree bare:/work -c root")  # The link is 1000's.
    bare.run("cp more/tree bare:/work -c user")
    assert bare.out("volume cat pod/bare:/work/tree/sub/added") == "through"


def test_cp_treats_hard_links_and_special_bits_and_files_as_it_did_with_tar(bare):
    tools = bare.folder / "tools"
    (tools / "lib").mkdir(parents=True)
    (tools / "lib").chmod(0o3775)
    (tools / "a").write_text("program")
    (tools / "a").chmod(0o6755)
    os.link(tools / "a", tools / "lib/b")
    os.mknod(tools / "socket", stat.S_IFSOCK)
    assert "socket is skipped" in bare.run("cp tools bare:/work").stderr
    modes = {name: it["mode"] for name, it in bare.entries("pod/bare:/work/tools").items()}
    assert modes == {"a": "-rwsr-sr-x", "lib": "drwxrwsr-t"}

    bare.run("cp bare:/work/tools tools-back")
    saved = (bare.folder / "tools-back/lib/b").stat()
    assert (stat.S_IMODE(saved.st_mode), saved.st_nlink) == (0o755, 1)
    assert "fifo is skipped" in bare.run("cp bare:/work/fifo .").stderr


@pytest.mark.long
def test_paths_mean_what_they_mean_in_the_container(bare):
    (bare.folder / "marker").write_text("inside")
    bare.run("cp marker bare:/")
    assert bare.out("volume cat pod/bare:/../work/abs") == "inside"
    assert bare.out("volume cat pod/bare:/key/key") == "hidden"
    assert "root:x" not in bare.run("volume cat pod/bare:/work/host", check=False).stdout
    assert "leads into /proc" in bare.refusal("volume ls pod/bare:/work/out")
    assert "is a fifo" in bare.refusal("volume cat pod/bare:/work/fifo")
    assert "is a device" in bare.refusal("volume cat pod/bare:/dev/zero")
    assert "Read-only" in bare.refusal("volume cp marker pod/bare:/frozen")
    assert "busy" in bare.refusal("cp marker bare:/single")
    assert bare.out("volume cat pod/bare:/single") == "hi\n"


def test_a_user_gets_no_more_than_an_exec(bare):
    assert "Permission denied" in bare.refusal("volume cat pod/bare:/key/key -c user")
    assert "Permission denied" in bare.refusal("cp image.tar bare:/ -c user")
    assert "must not run as root" in bare.refusal("volume cat pod/bare:/work/own -c user -u 0")
    assert "Permission denied" in bare.refusal("volume cat pod/bare:/work/own -c root -u 5")


@pytest.mark.long
def test_the_empty_dirs_of_a_stopped_container_can_be_read(bare):
    assert bare.out("volume cat pod/bare:/memory/note -c crash") == "ram\n"
    assert "Permission denied" in bare.refusal("volume cat pod/bare:/work/own -c crash")
    assert bare.out("cp bare:/work/own /dev/stdout -c fill") == "root\n"
    assert "only its emptyDirs" in bare.refusal("volume ls pod/bare:/bin -c fill")
    assert "outside the volume" in bare.refusal("volume cat pod/bare:/work/host -c fill")
    assert "is not running" in bare.refusal("cp image.tar bare:/work -c fill")


@pytest.mark.long
def test_an_interrupted_copy_leaves_the_old_file(bare):
    with (bare.folder / "endless").open("wb") as file:
        file.truncate(1 << 30)
    argv = [*bare.node.prefix, "edgek", "cp", "-n", NAMESPACE, "endless", "bare:/work/own"]
    with subprocess.Popen(argv, cwd=bare.folder) as client:
        counters = Path(f"/proc/{client.pid}/io")
        while int(counters.read_text().split()[1]) < 40 << 20:
            assert client.poll() is None
        client.kill()
    assert bare.out("volume cat pod/bare:/work/own") == "root\n"
    assert not [name for name in bare.entries("pod/bare:/work") if name.startswith(".edgek")]


def test_no_output_is_lost_before_the_attach(bare):
    debug = f"debug bare -i --image {TOOLS} -- sh -c"
    done = bare.run(debug, "echo out; echo error >&2", input="")
    assert (done.stdout, done.stderr) == ("out\n", "error\n")
    assert bare.out(debug, "echo first; cat; echo last", input="typed\n") == "first\ntyped\nlast\n"
    count = "i=0; while [ $i -lt 100000 ]; do echo $((i+=1)); done"
    run = f"run count -i --restart Never --image {TOOLS} -- sh -c"
    assert bare.out(run, count, input="").split() == [str(n + 1) for n in range(100000)]
