"""The command as a process: untrusted text, missing rights, and the overlay example."""

import json
import os
import pty
import shutil
import subprocess
from contextlib import suppress

import pytest
import trio
import yaml

from edgek.api.meta import ObjectKey
from edgek.cli.output import formats as output
from edgek.cluster.store.api import Create, PutEvent
from tests.support.server.command import COMMAND, MANIFEST, WEB, edgek  # noqa: F401

CONTROLS = "\x1b\x07\r\x7f\x85\x9b\u202e\u2066\u2028"
TEXT = f"before{CONTROLS}after"


def config_map(text):
    meta = {"name": "cm", "namespace": "default", "annotations": {"note": text}}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": {"a": text}}


def assert_escaped(out):
    assert "before" in out
    assert "after" in out
    assert not set(out) & set(CONTROLS), repr(out)


async def test_stored_text_is_escaped_by_every_verb(edgek):  # noqa: F811
    await edgek("apply", "-f", str(edgek.file))
    await edgek("apply", "-f", "-", stdin=json.dumps(config_map(TEXT)).encode())
    store = edgek.world.store
    web = store.get(WEB)
    owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "controller": True}
    meta = {
        "name": "web-1", "namespace": "default", "labels": {"app": "web"},
        "ownerReferences": [{**owner, "uid": web["metadata"]["uid"]}],
        "annotations": {
            "deployment.kubernetes.io/revision": "1",
            "kubernetes.io/change-cause": f"{TEXT}\n2          forged",
        },
    }  # fmt: skip
    spec = {key: web["spec"][key] for key in ("selector", "template")}
    replica_set = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": meta, "spec": spec}
    event = {
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": "e", "namespace": "default"},
        "involvedObject": {"kind": "Deployment", "namespace": "default", "name": "web"},
        "type": "Normal", "reason": "Noted", "message": TEXT,
    }  # fmt: skip
    await store.commit([Create(ObjectKey("ReplicaSet", "default", "web-1"), replica_set)])
    await store.commit([PutEvent(ObjectKey("Event", "default", "e"), event)])

    history = await edgek("rollout", "history", "deploy/web")
    assert_escaped(history)
    assert history.count("\n") == 2
    assert_escaped(await edgek("events"))
    assert_escaped(await edgek("describe", "cm", "cm"))
    assert_escaped(await edgek("diff", "-f", str(edgek.file), code=1))
    assert_escaped(await edgek("get", "cm", "-o", "custom-columns=A:.data.a"))
    assert_escaped(await edgek("get", "cm", f"--{TEXT}", code=2))
    for form, parse in (("json", json.loads), ("yaml", yaml.safe_load)):
        out = await edgek("get", "cm", "cm", "-o", form)
        assert_escaped(out)
        assert parse(out)["data"] == {"a": TEXT}


async def test_jsonpath_is_exact_in_a_pipe_and_escaped_on_a_terminal(edgek):  # noqa: F811
    text = f"Running {TEXT}"
    await edgek("apply", "-f", "-", stdin=json.dumps(config_map(text)).encode())
    words = ["get", "cm", "cm", "-o", "jsonpath={.data.a}"]
    assert await edgek(*words) == text
    ours, theirs = pty.openpty()
    environment = {**edgek.environment, "TERM": "xterm", "NO_COLOR": ""}
    await trio.run_process([*COMMAND, *words], stdout=theirs, env=environment)
    os.close(theirs)
    shown = b""
    with open(ours, "rb", buffering=0) as screen, suppress(OSError):  # noqa: ASYNC230
        while part := screen.read(4096):
            shown += part
    coloured, _, rest = shown.decode().partition(" ")
    assert coloured == "\x1b[32mRunning\x1b[0m"
    assert_escaped(rest)


async def test_logs_stay_raw(edgek):  # noqa: F811
    edgek.world.pod_io.lines["c"] = [f"{TEXT}\n".encode()]
    assert await edgek("logs", "pod") == f"{TEXT}\n"


@pytest.mark.parametrize("control", CONTROLS)
def test_documents_keep_their_values(control):
    doc = {f"key{control}": [f"a\\{control}", f"one\n{control}two\n", f"{control} word " * 40]}
    for text, parse in (
        (output.yaml_text(doc), yaml.safe_load),
        (output.json_text(doc), json.loads),
    ):
        assert control not in text
        assert parse(text) == doc


async def test_the_overlay_example(edgek):  # noqa: F811
    for flag in (["-k"], ["-f"], []):
        assert "3 objects, valid" in await edgek("validate", *flag, "fixtures/overlay/prod")
    await edgek("validate", code=2)
    await edgek("apply", "-k", "fixtures/overlay/prod")
    spec = edgek.world.store.get(ObjectKey("Deployment", "shop", "web"))["spec"]
    (container,) = spec["template"]["spec"]["containers"]
    assert spec["replicas"] == 3
    assert container["image"] == "localhost/edgek-hello:1"
    assert container["env"] == [{"name": "LEVEL", "value": "info"}]
    assert "livenessProbe" not in container


def without_privileges(*words, **how):
    """Root without its capabilities obeys file modes like any other user."""
    drop = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []
    if drop and not shutil.which("setpriv"):
        pytest.skip("needs setpriv")
    how.setdefault("stdout", subprocess.DEVNULL)
    command = [*drop, *COMMAND, *words]
    return subprocess.run(command, stderr=subprocess.PIPE, text=True, check=False, **how)


@pytest.mark.parametrize(
    ("words", "code"),
    [
        ("apply -f {}", 1),
        ("apply -f {}/web.yaml", 1),
        ("diff -k {}", 2),
        ("create configmap a --from-file {}", 1),
        ("schema --save {}/schema.json", 1),
        ("--socket {}/edgek.sock get pods", 1),
    ],
)
def test_a_missing_right_is_one_clear_message(tmp_path, words, code):
    closed = tmp_path / "closed"
    closed.mkdir()
    (closed / "web.yaml").write_text(MANIFEST)
    closed.chmod(0)
    environment = {**os.environ, "EDGEK_SOCKET": str(tmp_path / "none.sock")}
    done = without_privileges(*words.format(closed).split(), env=environment)
    closed.chmod(0o700)
    assert done.returncode == code
    assert done.stderr.startswith("edgek: ")
    assert str(closed) in done.stderr
    assert "permission denied" in done.stderr.lower()


@pytest.mark.parametrize("words", ["schema", "validate fixtures/hello"])
def test_a_full_disk_under_standard_output(words):
    with open("/dev/full", "w") as full:
        done = without_privileges(*words.split(), stdout=full)
    assert (done.returncode, done.stderr) == (1, "edgek: No space left on device\n")


def test_closed_standard_streams():
    script = ["sh", "-c", '"$@" <&- >&-', "sh", *COMMAND, "validate", "-"]
    done = subprocess.run(script, stderr=subprocess.PIPE, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


AGES = "9" * 400


@pytest.mark.parametrize(
    ("command", "code"),
    [
        (f"logs pod --since {AGES}d", 0),
        ("logs pod --since 99999999999999999d", 0),
        ("logs pod --since-time 9999-12-31T23:59:59-12:00", 0),
        ("logs pod --since-time 0001-01-01T00:00:00", 1),
        (f"token create --ttl {AGES}d", 1),
        ("wait --settled configmap/cm --timeout 99999999d", 0),
        (f"wait pod/pod --for condition=Ready --timeout {AGES}", 0),
        (f"delete pod pod --wait=false --grace-period {AGES}", 1),
        ("delete pod pod --wait=false --grace-period 999999999999999", 1),
    ],
    ids=lambda value: str(value)[:50],
)
async def test_no_time_is_too_long_or_too_far_away(edgek, command, code):  # noqa: F811
    await edgek("apply", "-f", "-", stdin=json.dumps(config_map("")).encode())
    said = await edgek(*command.split(), code=code)
    assert not {"Traceback", "OverflowError:", "OverflowError", "internal"} & set(said.split())
