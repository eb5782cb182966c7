"""What goes wrong at people's hands: broken files, wrong names, sick images, taken ports, rude
clients, full disks, a clock set back, a Podman that is away. Each time three questions: is it said
clearly what is wrong, where, and what to do next; is nothing lost or half-applied; and does the
agent live and answer? The last one is asked after every test (`agent_lives`).

One host of its own, on a small disk that can be filled, with a wall clock that can be set
(`tests/support/clock`).
"""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import pwd
import resource
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.conftest import CLUSTER, Node, cluster, missing
from tests.support.paths import ROOT
from tests.support.polling import until
from tests.support.storage.disks import mount_disk

NAME = "bad"
HOME = Path("/var/lib/edgek-clusters") / NAME
DISK = Path("/var/lib/edgek-clusters") / f"{NAME}.disk"
AGENT_USER = "edgek"
QUICK_S = 15  # an answer takes a tenth of a second; a loaded machine may take this long
IMAGE = "localhost/edgek-hello:1"

pytestmark = [pytest.mark.long, pytest.mark.timeout(120)]


class SkewedHost(Node):
    may_restart = False  # what a test sets that ends the agent on purpose

    def refused(self, *argv: str, code: int = 1, **kw) -> str:
        """What edgek says when it refuses: on stderr, in words, without a traceback."""
        done = self.run("edgek", *argv, check=False, **kw)
        assert done.returncode == code, done.stdout + done.stderr
        assert "Traceback" not in done.stderr
        assert done.stderr.startswith("edgek: ")
        return done.stderr

    def why(self, *words: str) -> str:
        return self.edgek("why", *words, timeout=QUICK_S)

    def status(self) -> dict:
        return json.loads(self.edgek("status", "-o", "json", timeout=QUICK_S))

    def pods(self, app: str) -> list[dict]:
        return self.json("get", "pods", "-l", f"app={app}")["items"]

    def pod(self, app: str) -> str:
        return self.pods(app)[0]["metadata"]["name"]

    def containers(self, app: str) -> set[str]:
        return {c.get("containerID", "") for p in self.pods(app)
                for c in p["status"].get("containerStatuses", ())}  # fmt: skip

    def restarts(self, app: str) -> int:
        return self.pods(app)[0]["status"]["containerStatuses"][0]["restartCount"]

    def delete(self, *words: str) -> None:
        self.edgek("delete", *words, "--wait=true", "--timeout=60s")

    def http(self, method: str, path: str, body: bytes = b"") -> tuple[int, dict]:
        client = Client(str(self.socket))
        try:
            client.request(method, path, body, {"Content-Type": "application/json"})
            answer = client.getresponse()
            return answer.status, json.loads(answer.read())
        finally:
            client.close()


class Client(http.client.HTTPConnection):
    def __init__(self, path: str) -> None:
        super().__init__("edgek", timeout=30)
        self._path = path

    def connect(self) -> None:
        self.sock = connect(self._path)


def connect(path: str) -> socket.socket:
    made = socket.socket(socket.AF_UNIX)
    # blocking, but not for ever: so it waits for its turn when many connect at once
    made.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, struct.pack("ll", 30, 0))
    made.connect(path)
    made.settimeout(30)
    return made


@pytest.fixture(scope="module")
def clock_file() -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        yield Path(folder) / "shift"


@pytest.fixture(scope="module")
def host(clock_file: Path) -> Iterator[SkewedHost]:
    why = missing()
    if why:
        pytest.skip(f"e2e: {why}")
    down()
    mount_disk(HOME / "node1", DISK)
    try:
        env = {**os.environ, "PYTHONPATH": str(ROOT / "tests/support/clock"),
               "TEST_CLOCK_FILE": str(clock_file)}  # fmt: skip
        up = subprocess.run([CLUSTER, "up", "--nodes", "1", "--name", NAME], env=env,
                            capture_output=True, text=True)  # fmt: skip
        assert up.returncode == 0, up.stderr
        yield SkewedHost(json.loads(up.stdout)["nodes"][0])
    finally:
        down()


def down() -> None:
    cluster("down", name=NAME)
    if (HOME / "node1").is_mount():
        subprocess.run(["umount", HOME / "node1"], check=True)
    shutil.rmtree(HOME, ignore_errors=True)
    DISK.unlink(missing_ok=True)


@pytest.fixture(autouse=True)
def agent_lives(host: SkewedHost) -> Iterator[None]:
    """Whatever happened, the same agent answers; also when it was ended on purpose, one does."""
    before, host.may_restart = host.agent_pid, False
    yield
    clear(host.manifests_dir)
    host.edgek("get", "pods", timeout=QUICK_S)
    assert host.status()["node"] == host.name
    assert host.may_restart or host.agent_pid == before, "the agent died of it"


def clear(folder: Path) -> None:
    for path in folder.iterdir():
        path.rmdir() if path.is_dir() and not path.is_symlink() else path.unlink()


# --- files -----------------------------------------------------------------------------------

GOOD = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: NAME}\ndata: {a: b}\n"


def bomb() -> str:
    rows = [
        f"{b}: &{b} [{','.join([f'*{a}'] * 9)}]"
        for a, b in zip("abcdefgh", "bcdefghi", strict=True)
    ]
    return "\n".join(["a: &a [x, x, x, x, x, x, x, x, x]", *rows])


BAD_FILES: dict[str, tuple[bytes, str]] = {
    "truncated.yaml": (GOOD.partition("ME}")[0].encode(), "4:1: expected YAML: while parsing"),
    "binary.yaml": (b"\x7fELF\x02\x01" + bytes(range(256)) * 9, "1:1: expected text, got binary"),
    "latin1.yaml": (GOOD.replace("NAME", "é").encode("latin-1"), "3:18: expected UTF-8 text"),
    "utf16.yaml": (GOOD.encode("utf-16")[:-1], "is not valid UTF-16"),
    "fifty-mb.yaml": (b"a: " + b"x" * (50 << 20), "more than the limit of 8388608 bytes"),
    "deep.yaml": (b"a: " + b"[" * 100_000, "nested deeper than 64"),
    "deep.json": (b"[" * 100_000, "nested deeper than 64"),
    "bomb.yaml": (bomb().encode(), "aliases repeat more than"),
    "escape.yaml": (
        GOOD.replace("NAME", "x").replace("{a: b}", r'{"\e[2J": x}').encode(),
        "data[\\x1b[2J]: expected a key",
    ),
}  # fmt: skip


@pytest.mark.parametrize("name", BAD_FILES)
def test_a_bad_file_is_refused_with_its_place(host: SkewedHost, name: str, tmp_path: Path) -> None:
    content, words = BAD_FILES[name]
    bad, good = tmp_path / name, tmp_path / "good.yaml"
    bad.write_bytes(content)
    good.write_text(GOOD.replace("NAME", "beside"))
    said = host.refused("apply", "-f", str(good), "-f", str(bad))
    assert "1 error, nothing was applied" in said
    assert f"{bad}:" in said
    assert words in said
    assert said.isprintable() or all(c.isprintable() or c == "\n" for c in said)
    assert not host.json("get", "configmaps")["items"], "all or nothing, over all files"
    checked = host.run("edgek", "validate", str(bad), check=False)
    assert (checked.returncode, words in checked.stderr) == (1, True)


@pytest.mark.parametrize(
    ("path", "words"),
    [("/dev/zero", "more than the limit"), ("/dev/null", "no objects in /dev/null"),
     ("/nowhere.yaml", "No such file"), ("/proc/self/mem", "read /proc/self/mem")],
)  # fmt: skip
def test_what_is_no_manifest_is_refused(host: SkewedHost, path: str, words: str) -> None:
    assert words in host.refused("apply", "-f", path, timeout=QUICK_S)


def dropped(host: SkewedHost) -> dict[str, dict]:
    return {f["file"]: f for f in host.status()["filedrop"]}


def test_bad_files_are_dropped_beside_a_good_one(host: SkewedHost) -> None:
    folder = host.manifests_dir
    for name, (content, _) in BAD_FILES.items():
        (folder / name).write_bytes(content)
    os.mkfifo(folder / "pipe.yaml")
    (folder / "folder.yaml").mkdir()
    (folder / "zero.yaml").symlink_to("/dev/zero")
    (folder / "unreadable.yaml").write_text(GOOD)
    (folder / "unreadable.yaml").chmod(0)
    (folder / "two\nlines.yaml").write_text("a: [")
    Path(os.fsdecode(os.fsencode(folder) + b"/not-utf8-\xff.yaml")).write_text(GOOD)
    (folder / "empty.yaml").touch()
    (folder / "good.yaml").write_text(GOOD.replace("NAME", "good"))
    shown = {**{name: words for name, (_, words) in BAD_FILES.items()},
             "pipe.yaml": "not a regular file", "folder.yaml": "Is a directory",
             "zero.yaml": "not a regular file", "unreadable.yaml": "must be allowed to read it",
             r"two\nlines.yaml": "expected YAML", r"not-utf8-\xff.yaml": "name is not UTF-8",
             "empty.yaml": "the file is empty", "good.yaml": ""}  # fmt: skip
    until(lambda: set(dropped(host)) == set(shown) and dropped(host)["good.yaml"]["objects"] == 1,
          "every file is told of")  # fmt: skip
    for name, file in dropped(host).items():
        state = "Applied" if shown[name] == "" else "ManifestInvalid"
        assert (file["state"], shown[name] in file["message"]) == (state, True), file
    text = host.edgek("status")
    assert "truncated.yaml:4:1: expected YAML" in text
    assert "truncated.yaml:4:1" in host.edgek("events", "-A")
    assert [c["metadata"]["name"] for c in host.json("get", "configmaps")["items"]] == ["good"]
    _, *remedy = dropped(host)["unreadable.yaml"]["message"].split("sudo ")
    subprocess.run(["sh", "-c", "".join(remedy)], check=True)
    until(lambda: "denied" not in dropped(host)["unreadable.yaml"]["message"], "it is read")
    clear(folder)
    until(lambda: not dropped(host), "nothing is left of them")
    assert not host.json("get", "configmaps")["items"]


def test_a_manifest_half_written_by_an_editor_changes_nothing(host: SkewedHost) -> None:
    one, two = GOOD.replace("NAME", "one"), GOOD.replace("NAME", "two")
    path = host.manifests_dir / "both.yaml"

    def values() -> dict[str, str]:
        return {c["metadata"]["name"]: c["data"]["a"]
                for c in host.json("get", "configmaps")["items"]}  # fmt: skip

    path.write_text(f"{one}---\n{two}")
    until(lambda: values() == {"one": "b", "two": "b"}, "the file is in force")
    with path.open("w") as editor:
        editor.write(one.replace("b}", "c}"))  # valid, but only half of what it will be
        editor.flush()
        marker = host.manifests_dir / "marker.yaml"
        marker.write_text(GOOD.replace("NAME", "marker"))
        until(lambda: "marker" in values(), "a file written later is in force")
        marker.unlink()
        until(lambda: dropped(host)["marker.yaml"]["state"] == "Removed", "its removal is seen")
        assert values() == {"one": "b", "two": "b", "marker": "b"}, "nothing of the half is"
        editor.write(f"---\n{two}".replace("b}", "c}"))
    until(lambda: values() == {"one": "c", "two": "c"}, "the whole is")
    path.unlink()
    until(lambda: not values(), "and gone")


# --- names -----------------------------------------------------------------------------------


def test_names_of_all_kinds_are_refused_where_they_stand(host: SkewedHost, tmp_path: Path) -> None:
    names = ["a" * 300, "a" * 254, "веб", "Web", "a b", "..", "../../etc/passwd", "a/b", "%2e%2e",
             "-a", "a\\0b", "a\\nb", "\\u202eabc", "123", "true", ""]  # fmt: skip
    quoted = [name if name in ("123", "true") else f'"{name}"' for name in names]
    file = tmp_path / "names.yaml"
    file.write_text("---\n".join(GOOD.replace("NAME", q) for q in quoted))
    said = host.refused("apply", "-f", str(file))
    assert f"{len(names)} errors, nothing was applied" in said
    for number in range(len(names)):
        line = 3 + 5 * number
        assert f"{file}:{line}:" in said, f"{names[number][:20]!r} in line {line}"
    assert "put it in quotes" in said  # for 123 and true
    assert "a" * 100 not in said, "long values are cut"


def test_names_that_are_paths_reach_no_file(host: SkewedHost) -> None:
    assert host.run("edgek", "get", "pod", "x" * 300, check=False).returncode == 1
    for words in (["get", "pod", "../x"], ["logs", "../x"], ["exec", "../x", "--", "ls"],
                  ["describe", "pod", ".."], ["delete", "configmap", ".."]):  # fmt: skip
        host.refused(*words)
    api = "/api/v1/namespaces/default/configmaps"
    for path in (f"{api}/../../../etc/passwd", f"{api}/%2e%2e%2f%2e%2e", f"{api}/%00",
                 "/api/v1/namespaces/%2e%2e/pods/x", f"{api}/{'x' * 20_000}"):  # fmt: skip
        assert host.http("GET", path)[0] == 404
    keys = GOOD.replace("{a: b}", '{"../../evil": x, "..": y}').replace("NAME", "keys")
    said = host.refused("apply", "-f", "-", input=keys)
    assert "2 errors, nothing was applied" in said


# --- workloads -------------------------------------------------------------------------------


def deployment(name: str, container: str, *, app: str = "", replicas: int = 1) -> str:
    """`container`: more fields of it, in flow style."""
    app = app or name
    return f"""
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
  replicas: {replicas}
  selector: {{matchLabels: {{app: {app}}}}}
  template:
    metadata: {{labels: {{app: {app}}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{{name: web, image: "{IMAGE}"{container}}}]
---
"""


def test_two_deployments_with_one_selector_keep_their_own(host: SkewedHost) -> None:
    host.apply(
        deployment("left", "", app="twins", replicas=2) + deployment("right", "", app="twins")
    )
    until(lambda: len(host.containers("twins") - {""}) == 3, "three pods run")
    for name, other in (("left", "right"), ("right", "left")):
        said = host.why("deployment", name)
        assert f"the selector of Deployment {other} matches its pods too" in said
    assert "matches its pods too" in host.edgek("status")

    def of(name: str) -> set[str]:
        return {p["metadata"]["name"] for p in host.pods("twins")
                if p["metadata"]["name"].startswith(name)}  # fmt: skip

    kept = of("left")
    host.delete("deployment", "right")
    until(lambda: not of("right"), "the deleted one's pod goes")
    assert of("left") == kept
    host.delete("deployment", "left")


def test_containers_that_cannot_run_say_why(host: SkewedHost) -> None:
    host.apply(
        deployment("steady", "")
        + deployment("noimage", "").replace(IMAGE, "localhost/nosuch:9")
        + deployment("exits", ', command: [sh, -c, "echo no config; exit 3"]')
        + deployment("nothere", ", command: [/no/such/program]")
        + deployment("noconfig", ", envFrom: [{configMapRef: {name: absent}}]")
    )
    expected = {
        "noimage": ("ImagePullBackOff", "localhost/nosuch:9 is not in any registry"),
        "exits": ("last exit code 3", "edgek logs"),
        "nothere": ("/no/such/program", "not found"),
        "noconfig": ("CreateContainerConfigError", "absent"),
    }
    for app, words in expected.items():
        until(lambda app=app, words=words: len(host.pods(app)) == 1
              and all(w in host.why("pod", host.pod(app)) for w in words),
              f"why says {words} of {app}")  # fmt: skip
        assert "Unsettled" in host.why("deployment", app)
    assert "no config" in host.edgek("logs", host.pod("exits"), "--previous")
    before = host.containers("steady")
    assert "" not in before
    host.apply(GOOD.replace("NAME", "absent"))
    until(lambda: host.pods("noconfig")[0]["status"]["phase"] == "Running", "what came is used")
    host.delete("deployment", *expected)
    host.delete("configmap", "absent")
    assert host.containers("steady") == before, "its neighbours cost it nothing"
    host.delete("deployment", "steady")
    until(lambda: host.status()["settled"]["state"] == "Settled", "and all is well again")


def test_a_container_that_ignores_sigterm_is_killed_after_its_grace(host: SkewedHost) -> None:
    host.apply(
        deployment("stubborn", ', command: [sh, -c, "trap : TERM; while :; do sleep 1; done"]')
    )
    until(lambda: host.containers("stubborn") - {""}, "it runs")
    host.delete("deployment", "stubborn")
    until(lambda: not host.pods("stubborn"), "it is gone")


def test_probes_that_hang_are_timed_out_and_told(host: SkewedHost) -> None:
    times = "periodSeconds: 1, timeoutSeconds: 1, failureThreshold: 2"
    hang = ', command: [nc, -ll, -p, "8080", -e, sleep, "1000"]'
    host.apply(
        deployment("unready", f', readinessProbe: {{exec: {{command: [sleep, "999"]}}, {times}}}')
        + deployment("unlively", f"{hang}, livenessProbe: {{httpGet: {{port: 8080}}, {times}}}")
    )
    until(lambda: "timed out after 1s" in host.edgek("events"), "the exec probe is given up")
    until(lambda: "no answer within 1s" in host.edgek("events"), "the http probe is given up")
    said = host.why("pod", host.pod("unready"))
    assert "ready when `sleep 999` exits with code 0 within 1s" in said
    until(lambda: host.restarts("unlively") >= 1, "liveness restarts it")
    host.delete("deployment", "unready", "unlively")


def test_a_port_that_is_taken(host: SkewedHost, tmp_path: Path) -> None:
    def service(name: str, number: int) -> str:
        spec = f"  type: NodePort\n  ports: [{{port: 80, nodePort: {number}}}]\n---\n"
        return f"apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\nspec:\n{spec}"

    host.apply(service("first", 30080))
    file = tmp_path / "second.yaml"
    for number, words in (
        (30080, "belongs to Service default/first"),
        (80, "outside of 30000-32767"),
    ):
        file.write_text(service("beside", 30081) + service("second", number))
        said = host.refused("apply", "-f", str(file))
        assert f"{file}:13:22: spec.ports[0].nodePort: nodePort" in said
        assert words in said
        assert "omit nodePort" in said
    (host.manifests_dir / "second.yaml").write_text(service("second", 30080))
    until(lambda: dropped(host).get("second.yaml", {}).get("state") == "ManifestRefused", "told")
    assert host.run("edgek", "get", "service", "second", check=False).returncode == 1
    host.delete("service", "first")
    until(lambda: dropped(host)["second.yaml"]["state"] == "Applied", "free again, so it is tried")
    (host.manifests_dir / "second.yaml").unlink()
    until(lambda: not host.json("get", "services")["items"], "it goes with its file")
    with subprocess.Popen(
        [*host.prefix, sys.executable, "-c",
         "import socket, sys; s = socket.create_server(('0.0.0.0', 30090)); print(flush=True); "
         "sys.stdin.read()"], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
    ) as program:  # fmt: skip
        program.stdout.readline()
        host.apply(service("outside", 30090))
        until(lambda: "takes port 30090/TCP from a program of this host" in host.edgek("status"),
              "the program is named")  # fmt: skip
        program.stdin.close()
    host.delete("service", "outside")


# --- clients ---------------------------------------------------------------------------------


@contextlib.contextmanager
def many_descriptors() -> Iterator[None]:
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(4096, before[1]), before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)


@pytest.mark.parametrize(
    "sent", [b"", b"GET /api/v1/po", b"POST /api/v1/nodes HTTP/1.1\r\nhost: x\r\n"]
)
def test_a_thousand_connections_that_say_nothing_keep_nobody_out(
    host: SkewedHost, sent: bytes
) -> None:
    with many_descriptors(), contextlib.ExitStack() as stack:
        for _ in range(1000):
            rude = stack.enter_context(connect(str(host.socket)))
            if sent:
                with contextlib.suppress(BrokenPipeError):  # it has been shown the door already
                    rude.sendall(sent)
        host.edgek("get", "pods", timeout=QUICK_S)
        host.apply(GOOD.replace("NAME", "through"))
        assert host.status()["api"]["evicted"] > 0
    host.delete("configmap", "through")


def test_watchers_that_never_read_slow_nobody_down(host: SkewedHost) -> None:
    watch = b"GET /api/v1/configmaps?watch=true HTTP/1.1\r\nhost: x\r\n\r\n"
    with contextlib.ExitStack() as stack:
        for _ in range(20):
            rude = stack.enter_context(connect(str(host.socket)))
            rude.sendall(watch)
        for round_ in range(5):  # 5 MB each: far more than any socket holds
            data = {"round": str(round_), "pad": "x" * 10_000}
            items = [
                {
                    "apiVersion": "v1",
                    "kind": "ConfigMap",
                    "metadata": {"name": f"w{n}"},
                    "data": data,
                }
                for n in range(100)
            ]
            body = json.dumps({"items": items}).encode()
            code, answer = host.http("POST", "/apis/edgek.dev/v1/apply", body)
            assert code == 200, answer
        polite = stack.enter_context(connect(str(host.socket)))
        polite.sendall(watch)
        assert polite.recv(100).startswith(b"HTTP/1.1 200")
        assert len(host.json("get", "configmaps")["items"]) == 100
    host.delete("configmaps", "--all")


def test_a_body_over_the_limit_is_told_so(host: SkewedHost, tmp_path: Path) -> None:
    path = "/apis/edgek.dev/v1/apply"
    for size in (9 << 20, 50 << 20):
        code, answer = host.http("POST", path, b" " * size)
        assert (code, answer["reason"]) == (413, "RequestEntityTooLarge")
        assert "larger than 8388608 bytes" in answer["message"]
    for n in range(3):  # each file is small enough, all together are not
        docs = [
            GOOD.replace("NAME", f"m{n}-{k}").replace("b}", "x" * 100_000 + "}") for k in range(30)
        ]
        (tmp_path / f"{n}.yaml").write_text("---\n".join(docs))
    said = host.refused("apply", "-f", str(tmp_path))
    assert "send fewer objects at a time" in said
    assert not host.json("get", "configmaps")["items"]
    for body in (b"[" * 50_000, b'{"items": null}', b"", b"\xff\xfe", b"null"):
        code, answer = host.http("POST", path, body)
        assert (code, answer["kind"]) == (400, "Status")


# --- starting --------------------------------------------------------------------------------


def start_agent(*flags: str) -> subprocess.CompletedProcess[str]:
    """`edgek agent` as its own user, in the foreground, which is to end by itself."""
    edgek = ROOT / ".venv" / "bin" / "edgek"
    return subprocess.run(
        ["setpriv", f"--reuid={AGENT_USER}", f"--regid={AGENT_USER}", "--init-groups",
         "--inh-caps=-all", edgek, "agent", "--network=false", "--manifests-dir=/nowhere", *flags],
        capture_output=True, text=True, timeout=60, env={"PATH": os.environ["PATH"], "HOME": "/"},
    )  # fmt: skip


@pytest.fixture
def place() -> Iterator[Path]:
    """A directory that the agent's user can reach and own things in."""
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        yield Path(folder)


def owned(path: Path) -> Path:
    user = pwd.getpwnam(AGENT_USER)
    path.mkdir()
    os.chown(path, user.pw_uid, user.pw_gid)
    return path


def test_what_keeps_an_agent_from_starting_is_one_clear_line(host: SkewedHost, place: Path) -> None:
    mine, theirs, open_to_all = owned(place / "mine"), place / "theirs", place / "all"
    theirs.mkdir(mode=0o755)
    open_to_all.mkdir()
    open_to_all.chmod(0o777)
    (place / "file").touch()
    running = ("--node-name=node1", f"--state-dir={host.state_dir}")
    for flags, words in (
        ((*running, f"--run-dir={mine}"), "is in use by another edgek"),
        ((f"--state-dir={mine}", f"--run-dir={host.socket.parent}"), "is already listening"),
        ((f"--state-dir={theirs}", f"--run-dir={mine}"), "belongs to uid 0"),
        ((f"--state-dir={open_to_all}", f"--run-dir={mine}"), "belongs to uid 0"),
        ((f"--state-dir={place / 'file'}", f"--run-dir={mine}"), "not a directory"),
        ((f"--state-dir={mine}", f"--run-dir={theirs}"), "Permission denied"),
    ):  # fmt: skip
        done = start_agent(
            *(f for f in flags if f), *([] if flags[0] in running else ["--node-name=x"])
        )
        last = done.stderr.splitlines()[-1]
        assert done.returncode == 1, done.stderr
        assert "Traceback" not in done.stderr
        assert last.startswith("edgek agent: ")
        assert words in last
        assert "(hint: " in last
    assert not list(open_to_all.iterdir()), "nothing is written into a directory of somebody else"
    done = start_agent("--node-name=Bad_Name", "--pods-max=many")
    assert done.returncode == 78
    assert len(done.stderr.splitlines()) == 2, "every mistake at once"


def test_a_socket_left_by_a_crash_is_replaced(host: SkewedHost) -> None:
    host.may_restart = True
    left, before = host.socket.stat().st_ctime_ns, host.agent_pid
    os.kill(before, signal.SIGKILL)
    assert host.socket.exists(), "nobody was there to remove it"
    until(lambda: host.run("edgek", "version", check=False).returncode == 0, "an agent answers")
    assert host.socket.stat().st_ctime_ns != left, "it is another socket"
    assert host.agent_pid != before


# --- Podman ----------------------------------------------------------------------------------


def podman_services(host: SkewedHost) -> list[int]:
    found = []
    here = os.stat(f"/run/netns/{host.netns}").st_ino
    for entry in filter(str.isdigit, os.listdir("/proc")):
        try:
            argv = Path(f"/proc/{entry}/cmdline").read_bytes().split(b"\0")
            if b"service" in argv and os.stat(f"/proc/{entry}/ns/net").st_ino == here:
                found.append(int(entry))
        except OSError:
            continue
    return found


def test_a_podman_that_hangs_is_told_and_waited_for(host: SkewedHost) -> None:
    host.apply(deployment("web", ""))
    host.apply("apiVersion: v1\nkind: Service\nmetadata: {name: web}\n"
               "spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}\n")  # fmt: skip
    host.settled()
    before = host.containers("web")
    vip = host.json("get", "service", "web")["spec"]["clusterIP"]
    stopped = podman_services(host)
    assert stopped, "the service is awake: it has just started a pod"
    for pid in stopped:
        os.kill(pid, signal.SIGSTOP)
    try:
        host.edgek("scale", "deployment", "web", "--replicas=2", timeout=QUICK_S)
        until(lambda: "not responding" in host.status()["runtime"]["message"], "it is found out")
        text = host.edgek("status", timeout=QUICK_S)
        assert "Podman 4" in text or "Podman 5" in text
        assert "edgek keeps retrying" in text
        assert "RuntimeUnavailable" in host.why("node", host.name)
        assert "NotReady" in host.edgek("get", "nodes", timeout=QUICK_S)
        assert host.run("curl", "-sS", "-m5", f"http://{vip}/").stdout, "what ran goes on"
        host.apply(GOOD.replace("NAME", "meanwhile"))
    finally:
        for pid in stopped:
            os.kill(pid, signal.SIGCONT)
    host.settled()
    assert before < host.containers("web"), "the second pod came, the first was left alone"
    assert "RuntimeAnswers" in host.why("node", host.name, "-v")
    host.delete("deployment", "web")
    host.delete("service", "web")
    host.delete("configmap", "meanwhile")


@pytest.mark.parametrize("podman", ["missing", "garbage"])
def test_a_podman_that_is_not_one(host: SkewedHost, place: Path, podman: str) -> None:
    """Another agent, without network: it starts all the same, takes manifests, and says it."""
    state, run = owned(place / "state"), owned(place / "run")
    edgek, fake = ROOT / ".venv" / "bin" / "edgek", run / "podman.sock"
    with contextlib.ExitStack() as stack:
        if podman == "garbage":
            nonsense = [sys.executable, "-m", "tests.support.services.nonsense", fake]
            stack.enter_context(ended(subprocess.Popen(nonsense, cwd=ROOT)))
            until(fake.exists, "the garbage is served")
        log = stack.enter_context((place / "log").open("wb"))
        agent = stack.enter_context(ended(subprocess.Popen(
            ["setpriv", f"--reuid={AGENT_USER}", f"--regid={AGENT_USER}", "--init-groups",
             "--inh-caps=-all", edgek, "agent", "--network=false", "--node-name=other",
             f"--state-dir={state}", f"--run-dir={run}", f"--manifests-dir={place}",
             f"--podman-socket={fake}"], stderr=log)))  # fmt: skip
        until((run / "edgek.sock").exists, "it starts")

        def ask(*words: str, **kw) -> str:
            env = {**os.environ, "EDGEK_SOCKET": str(run / "edgek.sock")}
            return subprocess.run([edgek, *words], env=env, capture_output=True, text=True,
                                  check=True, timeout=QUICK_S, **kw).stdout  # fmt: skip

        words = {"missing": "cannot connect", "garbage": "invalid response"}[podman]
        until(lambda: words in ask("status"), "status says it")
        text = ask("status")
        assert str(fake) in text
        assert text.isascii(), "garbage is not passed on to the terminal"
        ask("apply", "-f", "-", input=deployment("web", ""))
        until(lambda: bool(ask("get", "pods", "-o", "name")), "the pod")
        pod = ask("get", "pods", "-o", "name").split()[0]
        until(lambda: "is not ready: RuntimeUnavailable" in ask("why", pod), "why")
        assert agent.poll() is None


@contextlib.contextmanager
def ended(process: subprocess.Popen) -> Iterator[subprocess.Popen]:
    try:
        yield process
    finally:
        process.terminate()
        process.wait(20)


# --- clock and disk --------------------------------------------------------------------------


def test_a_clock_set_back_an_hour_stops_nothing(host: SkewedHost, clock_file: Path) -> None:
    host.apply(deployment("web", "", replicas=2) + deployment("exits", ', command: ["false"]'))
    host.apply(GOOD.replace("NAME", "kept"))
    until(lambda: len(host.containers("web") - {""}) == 2, "it runs")
    before = host.containers("web")
    clock_file.write_text("-3600")
    try:
        host.apply(GOOD.replace("NAME", "kept").replace("b}", "c}"))
        assert host.json("get", "configmap", "kept")["data"] == {"a": "c"}, "the later write wins"
        assert "the system clock is 3" in host.edgek("status")
        host.edgek("scale", "deployment", "web", "--replicas=3")
        until(lambda: len(host.containers("web") - {""}) == 3, "a pod is added")
        assert before < host.containers("web"), "and none restarted"
        (host.manifests_dir / "late.yaml").write_text(GOOD.replace("NAME", "late"))
        until(lambda: "late.yaml" in dropped(host), "a file dropped now is seen")
        until(lambda: dropped(host)["late.yaml"]["state"] == "Applied", "and applied")
        seen = host.restarts("exits")
        until(lambda: host.restarts("exits") > seen, "no back-off takes an hour longer")
        host.edgek("rollout", "restart", "deployment/web")
        host.edgek("rollout", "status", "deployment/web", "--timeout=60s")
        until(lambda: not before & host.containers("web"), "every pod is replaced")
        host.delete("deployment", "exits")
        host.delete("configmap", "kept")
        assert host.run("edgek", "get", "configmap", "kept", check=False).returncode == 1
    finally:
        clock_file.unlink()
        host.run("edgek", "delete", "configmap", "kept", check=False)
    (host.manifests_dir / "late.yaml").unlink()
    until(lambda: not host.json("get", "configmaps")["items"], "its object goes with it")
    host.settled()
    host.delete("deployment", "web")


def test_a_full_disk_is_told_and_survived(host: SkewedHost) -> None:
    host.may_restart = True
    until(lambda: not host.containers("web"), "the pod of the test before has gone")
    host.apply(deployment("web", "") + deployment("exits", ', command: ["false"]'))
    until(lambda: len(host.containers("web") - {""}) == 1, "it runs")
    before = host.containers("web")
    filler = host.state_dir / "filler"
    with contextlib.suppress(OSError), filler.open("wb") as out:
        while True:
            out.write(b"x" * (1 << 20))
    kept: list[str] = []
    try:
        said = ""
        for n in range(200):
            big = GOOD.replace("NAME", f"big{n}").replace("b}", "x" * 60_000 + "}")
            done = host.run("edgek", "apply", "-f", "-", input=big, check=False)
            if done.returncode:
                said = done.stderr
                break
            kept.append(f"big{n}")
        assert "refuses writes: No space left on device" in said
        assert str(host.state_dir) in said
        assert "free some space on that disk" in said
        text = host.edgek("status", timeout=QUICK_S)
        assert "DiskRefusesWrites" in text
        assert "No space left on device" in host.why("node", host.name)
        os.kill(host.agent_pid, signal.SIGKILL)
        until(lambda: host.run("edgek", "version", check=False).returncode == 0,
              "it starts on a full disk")  # fmt: skip
        found = {c["metadata"]["name"] for c in host.json("get", "configmaps")["items"]}
        assert found == set(kept), "what was acknowledged is there, what was refused is not"
        host.run("edgek", "apply", "-f", "-", input=big, check=False)
    finally:
        filler.unlink()
    until(lambda: not host.status()["store"]["readOnlyReason"], "it finds the disk well by itself")
    until(lambda: "StoreReady is True" in host.why("node", host.name, "-v"), "and says so")
    assert host.containers("web") == before
    host.apply(big)
    host.delete("deployment", "web", "exits")
    host.delete("configmaps", "--all")
    host.settled()
