"""The command as a process, against a real socket: every verb, its output and exit code."""

import fcntl
import json
import os
import pty
import re
import signal
import struct
import subprocess
import sys
import termios
import time
from pathlib import Path

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.cli.containers.exec import Program
from edgek.cluster.replication.foreign import Adopt
from edgek.cluster.store.api import Apply, Create, Delete, PutEvent, PutStatus
from edgek.sources.filedrop import task as filedrop
from tests.fakes.store import MemoryStore
from tests.support.cluster.replicas import hand_over
from tests.support.objects.memberkit import node
from tests.support.server.command import COMMAND, MANIFEST, POD, WEB, Edgek, edgek
from tests.support.server.serverkit import serving

__all__ = ["edgek"]


async def test_apply_get_diff_delete(edgek):
    file = str(edgek.file)
    out = await edgek("apply", "-f", file, "--dry-run")
    assert "deployment.apps/web created (dry run)" in out
    assert edgek.world.store.get(WEB) is None
    await edgek("diff", "-f", file, code=1)
    assert "configmap/cm created" in await edgek("apply", "-f", str(edgek.home))
    assert "configmap/cm unchanged" in await edgek("apply", "-f", "-", stdin=MANIFEST.encode())
    names = "deployment.apps/web\nconfigmap/cm\n"
    assert await edgek("apply", "-f", file, "-o", "name") == names
    assert "replicas: 2" in await edgek("apply", "-f", file, "--dry-run=server", "-o", "yaml")
    assert await edgek("get", "-f", file, "-o", "name") == names
    assert re.search(
        r"deployment.apps/web +0/2.*\n\n.*\nconfigmap/cm ", await edgek("get", "-f", file)
    )
    assert "Name:                    cm" in await edgek("describe", "-f", file, "-A")
    assert await edgek("diff", "-f", file) == ""
    edgek.file.write_text(MANIFEST.replace('"1"', '"2"'))
    out = await edgek("diff", "-f", file, code=1)
    assert "-  a: '1'" in out
    assert "+  a: '2'" in out
    assert re.search(r"web +0/2", await edgek("get", "deploy"))
    assert re.search(r"default +pod +0/1 +Running", await edgek("get", "po", "-A"))
    assert "pod/pod" in await edgek("get", "all")
    assert "NOMINATED" in await edgek("get", "pods", "-o", "wide")
    assert "app=web" in await edgek("get", "pods", "--show-labels", "--no-headers")
    assert await edgek("get", "cm", "cm", "-o", "jsonpath={.data.a}") == "1"
    assert (await edgek("get", "cm", "cm", "-o", "yaml")).startswith("apiVersion: v1\n")
    assert json.loads(await edgek("get", "cm,deploy", "-o", "json"))["kind"] == "List"
    assert await edgek("get", "deploy/web", "cm/cm", "-o", "name") == (
        "deployment.apps/web\nconfigmap/cm\n"
    )
    assert "No resources found in namespace default" in await edgek("get", "jobs")
    assert re.search(r"kubernetes +ClusterIP", await edgek("get", "svc"))
    assert "is-default-class" in await edgek("get", "sc", "-o", "yaml")
    assert "is-default-class" in await edgek("get", "sc", "local", "-o", "yaml")
    assert await edgek("delete", "svc,sc", "--all") == "nothing to delete\n"
    assert "would be deleted" in await edgek("delete", "cm", "cm", "--dry-run")
    assert "configmap/cm deleted" in await edgek("delete", "-f", file)
    assert 'configmaps "cm" not found' in await edgek("get", "cm", "cm", code=1)
    assert await edgek("delete", "cm", "cm", "--ignore-not-found") == ""
    await edgek("apply", "-f", file)
    await edgek("delete", "cm", "cm")
    out = await edgek("delete", "-f", file, code=1)  # what is gone keeps nothing else
    assert out == 'deployment.apps/web deleted\nedgek: configmaps "cm" not found\n'


async def test_plan_says_what_changes_and_where_pods_go(edgek):
    await edgek.world.store.commit([node("n1", pods="3")])
    revision = edgek.world.store.revision()
    out = await edgek("plan", "-f", str(edgek.file), code=1)
    assert "+  name: web" in out
    assert out.startswith(
        "2 objects to create; all pods fit\ndeployment.apps/web: 2 new pods on n1\n\n--- "
    )
    edgek.file.write_text(MANIFEST.replace("replicas: 2", "replicas: 4"))
    out = await edgek("plan", "-f", str(edgek.file), code=1)
    assert out.startswith("2 objects to create; 2 pods would not fit\n")
    assert "deployment.apps/web: 2 new pods on n1, 2 do not fit\n" in out
    assert "  2 pods would wait: 0/1 nodes are available: 1 Too many pods.\n" in out
    assert edgek.world.store.revision() == revision
    edgek.file.write_text("nonsense: 1")
    for verb in ("plan", "diff"):
        assert "expected the name of a kind" in await edgek(verb, "-f", str(edgek.file), code=2)


async def test_errors_have_places_and_nothing_is_applied(edgek):
    edgek.file.write_text(MANIFEST.replace("replicas: 2", "replicas: two").replace("data:", "dta:"))
    revision = edgek.world.store.revision()
    for verb in (("validate", str(edgek.file)), ("apply", "-f", str(edgek.file))):
        out = await edgek(*verb, code=1)
        assert re.search(r"web.yaml:6:\d+: spec.replicas: expected an integer", out)
        assert re.search(r'web.yaml:\d+:1: dta: unknown field \(did you mean "data"\?\)', out)
    assert edgek.world.store.revision() == revision
    edgek.file.write_text(MANIFEST.replace("{name: cm}", "{name: cm, namespace: nowhere}"))
    out = await edgek("apply", "-f", str(edgek.file), code=1)
    assert re.search(r'web.yaml:\d+:\d+: metadata.namespace: namespaces "nowhere" not found', out)


async def test_an_overlay_is_applied_as_a_folder(edgek):
    prod = edgek.home / "prod"
    prod.mkdir()
    overlay = prod / "overlay.yaml"
    overlay.write_text(
        "base: ..\nnamespace: nowhere\npatches:\n"
        "  - {target: deploy/web, set: {spec.replicas: 7}}\n"
    )
    out = await edgek("apply", "-k", str(prod), code=1)
    assert re.search(r'prod/overlay.yaml:2:\d+: metadata.namespace: namespaces "nowhere"', out)
    overlay.write_text(overlay.read_text().replace("nowhere", "default"))
    assert "2 objects, valid" in await edgek("validate", str(prod))
    assert "+  replicas: 7" in await edgek("diff", "-k", str(prod), code=1)
    assert "web created" in await edgek("apply", "-f", str(prod))
    assert edgek.world.store.get(WEB)["spec"]["replicas"] == 7
    assert "web deleted" in await edgek("delete", "-k", str(prod))


async def test_validate_needs_no_agent(edgek):
    edgek.environment["EDGEK_SOCKET"] = "/nonexistent"
    assert "2 objects, valid" in await edgek("validate", str(edgek.file))
    assert await edgek("validate", "-q", "-", stdin=MANIFEST.encode()) == ""


async def test_explain_and_schema_need_no_agent(edgek):
    edgek.environment["EDGEK_SOCKET"] = "/nonexistent"
    assert "replicas <integer>" in await edgek("explain", "deploy.spec")
    assert re.search(r"services +svc +v1 +true +Service\n", await edgek("explain"))
    assert 'did you mean "spec"?' in await edgek("explain", "deploy.spce", code=1)
    assert json.loads(await edgek("schema", "cm"))["$ref"] == "#/definitions/ConfigMap"
    out = await edgek("schema", "--save", str(edgek.home / "s.json"))
    assert out == f"# yaml-language-server: $schema={edgek.home}/s.json\n"


async def test_without_an_agent_it_says_what_to_do(edgek):
    edgek.environment["EDGEK_SOCKET"] = "/nonexistent"
    for verb in (("get", "pods"), ("status",), ("logs", "x"), ("apply", "-f", str(edgek.file))):
        out = await edgek(*verb, code=1)
        assert "no agent answers on /nonexistent" in out
        assert "systemctl start edgek" in out


async def test_a_pipe_that_is_closed_and_an_interrupt_end_it_quietly(edgek):
    words = " ".join([*COMMAND, "get", "pods", "-o", "json"])
    done = await trio.run_process(
        ["bash", "-c", f"{words} | true; echo ${{PIPESTATUS[0]}}"], capture_stdout=True,
        capture_stderr=True, env=edgek.environment,
    )  # fmt: skip
    assert done.stderr == b""
    async with trio.open_nursery() as nursery:
        process = await nursery.start(edgek.run, "get", "pods", "-w")
        with trio.fail_after(30):
            assert b"pod" in await process.stdout.receive_some()
            process.send_signal(signal.SIGINT)
            assert await process.wait() == 130


async def test_wrong_words_are_usage_errors_or_failures(edgek):
    assert "Did you mean get?" in await edgek("gte", "pods", code=2)
    assert "Did you mean status?" in await edgek("cluster-info", code=2)
    assert "Missing argument" in await edgek("get", code=2)
    assert "did you mean pods?" in await edgek("get", "pds", code=1)
    assert "specify which files" in await edgek("apply", code=1)


async def test_scale_and_rollouts(edgek):
    await edgek("apply", "-f", str(edgek.file))
    await edgek("scale", "deploy/web", "--replicas", "3")
    assert edgek.world.store.get(WEB)["spec"]["replicas"] == 3
    await edgek("rollout", "pause", "deploy/web")
    assert edgek.world.store.get(WEB)["spec"]["paused"] is True
    await edgek("rollout", "resume", "deploy/web")
    assert not edgek.world.store.get(WEB)["spec"].get("paused")
    await edgek("rollout", "restart", "deploy", "web")
    doc = edgek.world.store.get(WEB)
    assert "kubectl.kubernetes.io/restartedAt" in doc["spec"]["template"]["metadata"]["annotations"]
    assert "restartedAt" not in await edgek("diff", "-f", str(edgek.file), code=1)  # replicas
    assert "rollout of web to start" in await edgek(
        "rollout", "status", "deploy/web", "--watch=false"
    )
    out = await edgek("rollout", "status", "deploy/web", "--timeout", "300ms", code=1)
    assert "rollout of web to start" in out
    assert "edgek why deployment.apps/web" in out


async def test_what_is_changed_may_be_chosen_by_file_and_label(edgek):
    file = str(edgek.file)
    await edgek("apply", "-f", file)
    out = await edgek("scale", "-f", file, "--replicas=4", "--current-replicas=2")
    assert out == "deployment.apps/web scaled\n"
    refused = await edgek(
        "scale", "deploy", "--all", "--replicas=5", "--current-replicas=2", code=1
    )
    assert "has 4 replicas, not 2" in refused
    assert edgek.world.store.get(WEB)["spec"]["replicas"] == 4
    for verb in ("pause", "resume", "restart"):
        out = await edgek("rollout", verb, "-f", file)
        assert out.startswith("deployment.apps/web ")
    assert "is not paused" in await edgek("rollout", "resume", "deploy", code=1)
    await edgek("rollout", "pause", "deploy", "-l", "app=web")
    assert "rollout resume" in await edgek("rollout", "restart", "deploy/web", code=1)
    assert "already paused" in await edgek("rollout", "pause", "deploy/web", code=1)
    await edgek("create", "deploy", "zoo", "--image=a")
    out = await edgek("rollout", "restart", "deploy", code=1)
    assert "deployment.apps/zoo restarted" in out
    assert "deployment.apps/web is paused" in out


async def test_rollout_history_and_undo(edgek):
    await edgek("apply", "-f", str(edgek.file))
    owner = edgek.world.store.get(WEB)["metadata"]["uid"]
    template = edgek.world.store.get(WEB)["spec"]["template"]
    for number in (1, 2):
        image = {**template["spec"]["containers"][0], "image": f"x:{number}"}
        labels = {**template["metadata"]["labels"], "pod-template-hash": f"h{number}"}
        key = ObjectKey("ReplicaSet", "default", f"web-h{number}")
        await edgek.world.store.commit([Create(key, {
            "apiVersion": "apps/v1", "kind": "ReplicaSet",
            "metadata": {
                "name": key.name, "namespace": "default",
                "annotations": {
                    "deployment.kubernetes.io/revision": str(number),
                    "kubernetes.io/change-cause": f"cause {number}",
                },
                "ownerReferences": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web",
                                     "uid": owner, "controller": True}],
            },
            "spec": {"selector": {"matchLabels": labels}, "template": {
                "metadata": {"labels": labels},
                "spec": {**template["spec"], "containers": [image]},
            }},
        })])  # fmt: skip
    out = await edgek("rollout", "history", "deploy/web")
    assert re.search(r"1 +cause 1\n2 +cause 2", out)
    assert "image: x:2" in await edgek("rollout", "history", "deploy/web", "--revision", "2")
    assert "its revisions are: 1, 2" in await edgek(
        "rollout", "undo", "deploy/web", "--to-revision", "9", code=1
    )
    assert "revision 1" in await edgek("rollout", "undo", "deploy/web")
    doc = edgek.world.store.get(WEB)
    assert doc["spec"]["template"]["spec"]["containers"][0]["image"] == "x:1"
    assert "pod-template-hash" not in doc["spec"]["template"]["metadata"]["labels"]
    assert doc["metadata"]["annotations"] == {"kubernetes.io/change-cause": "cause 1"}
    again = await edgek("rollout", "undo", "deploy/web", "--to-revision=1")
    assert "already has the template of revision 1" in again


async def test_logs(edgek):
    assert await edgek("logs", "pod") == "one\ntwo\n"
    assert await edgek("logs", "pod", "-c", "c", "--tail", "1", "--since", "1h") == "two\n"
    assert edgek.world.pod_io.asked[-1]["since_s"] == 3600.0
    assert await edgek("logs", "-l", "app=web", "--prefix") == "[pod] one\n[pod] two\n"
    await edgek("apply", "-f", str(edgek.file))
    await edgek.world.put_pod("pod2", status={"phase": "Running"}, labels={"app": "web"})
    assert await edgek("logs", "deploy/web", "--tail", "1") == "[pod] two\n[pod2] two\n"
    assert "no pods found" in await edgek("logs", "-l", "app=none", code=1)
    # one that has only begun keeps nobody from the others' lines
    await edgek.world.put_pod("late", labels={"app": "web"}, containers=("silent",))
    told = await edgek("logs", "-l", "app=web", "--tail", "1")
    assert "[pod] two\n" in told
    assert "[pod2] two\n" in told
    assert "edgek: late: read log: container silent has no log yet\n" in told
    await edgek.world.put_pod("later", labels={"app": "late"}, containers=("silent",))
    await edgek.world.put_pod("latest", labels={"app": "late"}, containers=("silent",))
    assert "has no log yet" in await edgek("logs", "-l", "app=late", code=1)


async def test_lines_of_several_pods_end_with_their_reader(edgek):
    edgek.world.pod_io.lines["c"] = [b"x" * 50_000 + b"\n"] * 10
    await edgek.world.put_pod("pod2", status={"phase": "Running"}, labels={"app": "web"})
    words = " ".join([*COMMAND, "logs", "-l", "app=web", "-f"])
    with trio.fail_after(60):
        done = await trio.run_process(
            ["bash", "-c", f"{words} | head -c 9"], capture_stdout=True, capture_stderr=True,
            env=edgek.environment,
        )  # fmt: skip
    assert (done.stdout[:4], done.stderr) == (b"[pod", b"")


@pytest.mark.parametrize(
    ("said", "meant"),
    [
        (["logs", "web", "-f"], "logs deploy/web -f"),
        (
            ["logs", "-c", "web", "web", "--all-containers"],
            "logs -c web deploy/web --all-containers",
        ),
        (["exec", "-i", "web", "--", "echo", "a b"], "exec -i deploy/web -- echo 'a b'"),
        (["attach", "web"], "attach deploy/web"),
        (["why", "web"], "why deploy/web"),
        (["cp", "web:/etc/hosts", "."], "cp deploy/web:/etc/hosts ."),
        (["port-forward", "web", "80"], "port-forward deploy/web 80"),
    ],
    ids=lambda words: words[0] if isinstance(words, list) else "",
)
async def test_a_deployment_taken_for_a_pod_is_told_as_the_command_that_was_meant(
    edgek, said, meant
):
    await edgek("apply", "-f", str(edgek.file))
    out = await edgek(*said, code=1)
    assert out == f'edgek: pods "web" not found\n  there is a deployment web: edgek {meant}\n'
    await edgek("delete", "deploy", "web")
    unkept = "  no host keeps the log of an earlier pod with that name\n" * (said[0] == "logs")
    assert await edgek(*said, code=1) == f'edgek: pods "web" not found\n{unkept}'


async def test_objects_from_a_few_words(edgek):
    assert await edgek("create", "ns", "shop") == "namespace/shop created\n"
    assert "already exists" in await edgek("create", "ns", "shop", code=1)
    assert "already exists" in await edgek("create", "ns", "shop", "--dry-run", code=1)
    assert "(dry run)" in await edgek("create", "ns", "shed", "--dry-run")
    assert edgek.world.store.get(ObjectKey("Namespace", "", "shed")) is None
    assert "NAME=VALUE" in await edgek("run", "x", "--image=a", "--env=LEVEL", code=1)
    text = "one: 1\n\ntwo: 2\n"
    (edgek.home / "settings").write_text(text)
    await edgek("create", "cm", "s", "-n", "shop", "--from-file", str(edgek.home / "settings"))
    shown = await edgek("get", "cm", "s", "-n", "shop", "-o", "yaml")
    assert "  settings: |\n    one: 1\n\n    two: 2\n" in shown
    out = await edgek("create", "cm", "x", "--from-literal=a=1", "--from-literal=a=2", code=1)
    assert "the key a is given twice" in out
    assert "is not a valid key" in await edgek("create", "cm", "x", "--from-literal=a b=1", code=1)
    assert "options after the kind" in await edgek("create", "--dry-run", "cm", "x", code=1)
    made = await edgek("create", "cm", "later", "-n", "shop", "--dry-run", "-o", "yaml")
    await edgek("apply", "-f", "-", stdin=made.encode())
    assert edgek.world.store.get(ObjectKey("ConfigMap", "shop", "later"))
    out = await edgek("create", "-f", str(edgek.file))
    assert out == "deployment.apps/web created\nconfigmap/cm created\n"
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"generateName": "try-"},
           "spec": {"containers": [{"name": "c", "image": "a"}]}}  # fmt: skip
    out = await edgek("create", "-f", "-", stdin=json.dumps(pod).encode())
    assert re.fullmatch("pod/try-[a-z0-9]+ created\n", out)
    pair = (f"--cert={edgek.file}", f"--key={edgek.file}")
    assert await edgek("create", "secret", "tls", "site", *pair, "-o", "name") == "secret/site\n"


async def test_small_changes(edgek):
    await edgek("apply", "-f", str(edgek.file))
    out = await edgek("set", "image", "-f", str(edgek.file), "c=localhost/hello:2")
    assert out == "deployment.apps/web image updated\n"
    assert "it has c" in await edgek("set", "image", "deploy/web", "d=x", code=1)
    await edgek("set", "image", "deploy", "web", "*=localhost/hello:3", "--dry-run=server")
    pod = edgek.world.store.get(WEB)["spec"]["template"]["spec"]
    assert [c["image"] for c in pod["containers"]] == ["localhost/hello:2"]
    await edgek("patch", "deploy/web", "-p", "spec: {replicas: 4}")
    operations = '[{"op": "replace", "path": "/data/a", "value": "9"}]'
    done = await edgek(
        "patch", "cm", "cm", "--type=json", "-p", operations, "-o", "jsonpath={.data}"
    )
    assert done == '{"a":"9"}'
    nowhere = '[{"op": "remove", "path": "/data/b"}]'
    told = await edgek("patch", "cm", "cm", "--type=json", "-p", nowhere, code=1)
    cause = "operation 0 on /data/b: the object has no such place"
    assert told == f'edgek: ConfigMap "cm" is invalid: {cause}\n'
    await edgek("create", "cm", "other")
    done = await edgek("patch", "cm", "cm", "other", "-p", "data: {b: x}", "-o", "json")
    assert [doc["data"]["b"] for doc in json.loads(done)["items"]] == ["x", "x"]
    assert edgek.world.store.get(WEB)["spec"]["replicas"] == 4
    out = await edgek("patch", "deploy/web", "-p", "spec: {replica: 4}", code=1)
    assert 'did you mean "replicas"?' in out
    twice = '{"data": {"a": "1", "a": "2"}}'
    assert "twice" in await edgek("patch", "cm", "cm", "-p", twice, code=1)


async def test_of_several_containers_the_first_is_meant_and_said(edgek):
    await edgek.world.put_pod("two", status={"phase": "Running"}, containers=("c", "d"))
    said = 'Defaulted container "c" out of: c, d\n'
    assert await edgek("logs", "two") == f"one\ntwo\n{said}"
    assert await edgek("exec", "two", "--", "echo", "hi") == f"hi\n{said}"
    assert edgek.world.pod_io.asked[-1]["container"] == "c"
    assert "has no log yet" in await edgek("logs", "two", "-c", "d", code=1)
    await edgek("annotate", "pod", "two", "kubectl.kubernetes.io/default-container=d")
    assert await edgek("exec", "two", "--", "echo", "hi") == "hi\n"
    assert edgek.world.pod_io.asked[-1]["container"] == "d"


async def test_exec_passes_bytes_and_the_exit_code(edgek):
    assert await edgek("exec", "pod", "--", "echo", "-n", "hi") == "-n hi\n"
    assert await edgek("exec", "pod", "--", "exit", "7", code=7) == "going\n"
    crashed = "edgek: exit was ended by SIGSEGV (exit code 139)\n"
    assert await edgek("exec", "pod", "--", "exit", "139", code=139) == f"going\n{crashed}"
    # as in the help's example: options after the pod, and the program's own after "--"
    assert await edgek("exec", "pod", "-c", "c", "--", "echo", "-c", "x") == "-c x\n"
    big = os.urandom(300_000)
    done = await trio.run_process(
        [*COMMAND, "exec", "-i", "pod", "--", "cat"], capture_stdout=True, stdin=big,
        env=edgek.environment,
    )  # fmt: skip
    assert done.stdout == big
    assert "no such program" in await edgek("exec", "pod", "--", "missing", code=1)
    await edgek("apply", "-f", str(edgek.file))
    assert await edgek("exec", "deploy/web", "--", "echo", "by", "name") == "by name\n"


async def test_the_variables_of_exec_are_not_in_its_url(edgek):
    given = ("PASSWORD=sesame &é", "EMPTY=")
    assert "sesame" not in str(Program(["env"], env=given).query())
    await edgek("exec", "-e", given[0], "-e", given[1], "pod", "--", "echo")
    assert edgek.world.pod_io.asked[-1]["overrides"].variables == given


async def test_exec_with_a_terminal_sends_its_size_and_puts_it_back(edgek):
    def on_a_terminal():
        master, slave = pty.openpty()
        fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", 33, 101, 0, 0))
        before = termios.tcgetattr(slave)
        words = [*COMMAND, "exec", "-it", "pod", "--", "size"]
        stale = {**edgek.environment, "COLUMNS": "80", "LINES": "24"}
        with subprocess.Popen(words, stdin=slave, stdout=slave, stderr=slave, env=stale) as process:
            code = process.wait(30)
        out = os.read(master, 10_000)
        after = termios.tcgetattr(slave)
        os.close(master)
        os.close(slave)
        return code, out, before == after

    code, out, restored = await trio.to_thread.run_sync(on_a_terminal)
    assert (code, out.strip(), restored) == (0, b"101x33", True)


async def test_events_why_status_describe(edgek):
    event = {
        "apiVersion": "v1", "kind": "Event", "reason": "Pulled", "message": "got it",
        "metadata": {"name": "e", "namespace": "default"}, "type": "Normal",
        "involvedObject": {"kind": "Pod", "namespace": "default", "name": "pod"},
        "source": {"component": "kubelet", "host": "n1"},
    }  # fmt: skip
    assert "no recent events" in await edgek("events")
    await edgek.world.store.commit([PutEvent(ObjectKey("Event", "default", "e"), event)])
    told = await edgek("events", "--for", "pod/pod")
    assert re.search(r"NODE +MESSAGE\n.*Normal +Pulled +pod/pod +n1 +got it", told)
    assert "no recent events" in await edgek("events", "--warnings", "-A")
    assert re.search(r"pod/pod is \w+", await edgek("why", "pod"))
    assert re.search(r"Node: +n1\nState: +", await edgek("status"))
    assert json.loads(await edgek("status", "-o", "json"))["node"] == "n1"
    assert "Events:" in await edgek("describe", "pod/pod")
    assert "agent 20" in await edgek("version")


async def test_get_watch_prints_changes(edgek):
    async with trio.open_nursery() as nursery:
        process = await nursery.start(edgek.run, "get", "pods", "-w")
        out = b""
        with trio.fail_after(30):
            while b"Running" not in out:
                out += await process.stdout.receive_some()
            await edgek.world.store.commit([PutStatus(POD, {"phase": "Failed"})])
            while b"Failed" not in out:
                out += await process.stdout.receive_some()
        process.terminate()
    assert out.count(b"NAME") == 1


async def test_get_by_template_order_and_label(edgek):
    await edgek.world.put_pod("pod10", status={"reason": "r10"}, labels={"app": "api"})
    await edgek.world.put_pod("pod9", status={"reason": "r9"}, labels={"app": "db"})
    names = '{range .items[*]}{.metadata.name}{"\\n"}{end}'
    assert await edgek("get", "pods", f"-o=jsonpath={names}") == "pod\npod10\npod9\n"
    assert await edgek("get", "pods", "-o", f"jsonpath={names}", "--sort-by=.status.reason") == (
        "pod\npod10\npod9\n"
    )
    (edgek.home / "t").write_text("{.items[?(@.status.reason)].metadata.labels.app}")
    assert await edgek("get", "po", "-o", f"jsonpath-file={edgek.home / 't'}") == "api db"
    columns = "custom-columns=NAME:.metadata.name,WHY:.status.reason"
    assert await edgek("get", "pods", "-o", columns, "--sort-by={.status.reason}") == (
        "NAME    WHY\npod     <none>\npod10   r10\npod9    r9\n"
    )
    assert await edgek("get", "pod", "pod9", "-o", columns, "--no-headers") == "pod9   r9\n"
    out = await edgek("get", "pods", "-L", "app,x.y/tier", "--sort-by", ".metadata.labels.app")
    assert re.search(r"AGE +APP +TIER\npod10 .* api\npod9 .* db\npod .* web\n", out)
    assert "none of the objects has a field .nope" in await edgek(
        "get", "pods", "--sort-by", ".nope", code=1
    )
    edgek.environment["EDGEK_SOCKET"] = "/nonexistent"  # a wrong template is said before asking
    assert "{end}" in await edgek("get", "pods", "-o", "jsonpath={range .items[*]}", code=1)
    assert "expected NAME:PATH" in await edgek("get", "pods", "-o", "custom-columns=a", code=1)
    assert "unknown output format: jsonx" in await edgek("get", "pods", "-o", "jsonx", code=1)


async def test_labels_and_annotations(edgek):
    await edgek("apply", "-f", str(edgek.file))
    assert await edgek("label", "pod", "pod", "tier=front") == "pod/pod labeled\n"
    assert edgek.world.store.get(POD)["metadata"]["labels"] == {"app": "web", "tier": "front"}
    assert await edgek("label", "pod/pod", "tier=front") == "pod/pod not labeled\n"
    words = ("label", "pod/pod", "deploy/web", "tier=back")
    revision = edgek.world.store.revision()
    assert "'tier' already has a value (front), and --overwrite is false" in await edgek(
        *words, code=1
    )
    assert edgek.world.store.revision() == revision, "all or nothing"
    assert "(dry run)" in await edgek(*words, "--overwrite", "--dry-run")
    assert edgek.world.store.revision() == revision
    assert await edgek(*words, "--overwrite") == "pod/pod labeled\ndeployment.apps/web labeled\n"
    assert await edgek("label", "pods", "-l", "app=web", "-A", "tier-") == "pod/pod unlabeled\n"
    assert await edgek("label", "pods", "--all", "--list") == "app=web\n"
    out = await edgek("annotate", "-f", str(edgek.file), "note=a=b c", "-o", "name")
    assert out == "configmap/cm\ndeployment.apps/web\n"
    assert edgek.world.store.get(WEB)["metadata"]["annotations"]["note"] == "a=b c"
    assert "invalid" in await edgek("label", "pod/pod", "a=b c", code=1)
    assert "give a name, -l LABELS or --all" in await edgek("label", "pods", "a=b", code=1)
    assert "KEY=VALUE" in await edgek("label", "pod/pod", code=1)


def taken(file):
    """The text and the mode of a file, which is removed."""
    path = Path(file)
    said = path.read_text(), path.stat().st_mode
    path.unlink()
    return said


async def test_edit(edgek):
    await edgek("apply", "-f", str(edgek.file))

    def editor(*scripts):
        """Each time it is opened, the next sed script; each time the file as it was is kept."""
        for number, script in enumerate(scripts):
            (edgek.home / f"script{number}").write_text(script)
        count = edgek.home / "count"
        count.write_text("0")
        program = edgek.home / "editor"
        program.write_text(
            f"#!/bin/sh\nn=$(cat {count})\ncp $1 {edgek.home}/seen$n\n"
            f"sed -i -f {edgek.home}/script$n $1\necho $((n+1)) > {count}\n"
            f"! grep -q '#fail' {edgek.home}/script$n\n"
        )
        program.chmod(0o755)
        edgek.environment["KUBE_EDITOR"] = str(program)

    editor("s/replicas: 2/replicas: 5/")
    assert await edgek("edit", "deploy/web") == "deployment.apps/web edited\n"
    assert edgek.world.store.get(WEB)["spec"]["replicas"] == 5
    seen = (edgek.home / "seen0").read_text()
    assert "uid:" not in seen
    assert "status:" not in seen
    revision = edgek.world.store.revision()
    for nothing in ("", "s/^/ /", "s/.*//"):  # as it was, another layout, an empty file
        editor(nothing)
        assert "no changes made" in await edgek("edit", "deploy/web")
    assert edgek.world.store.revision() == revision

    editor("s/replicas: 5/replicas: many/; s/  image:/  imagee:/", "s/many/6/; s/imagee/image/")
    assert "edited" in await edgek("edit", "deploy/web", "-o", "yaml")
    lines = (edgek.home / "seen1").read_text().splitlines()
    told = dict(re.findall(r"^#: line (\d+): (\S+):", "\n".join(lines), re.MULTILINE))
    assert set(told.values()) == {"spec.replicas", "spec.template.spec.containers[0].imagee"}
    for number, path in told.items():
        assert path.rpartition(".")[2] in lines[int(number) - 1]
    assert edgek.world.store.get(WEB)["spec"]["replicas"] == 6

    # without a value it would be lost in a patch, and the field that it stood for removed
    editor("s/replicas: 6/replicaz:/", "s/replicaz:/replicas: 6/")
    assert "no changes made" in await edgek("edit", "deploy/web")
    assert (
        'spec.replicaz: unknown field (did you mean "replicas"?)'
        in (edgek.home / "seen1").read_text()
    )

    # refused twice: the newest text comes back with its own error
    editor(
        "s/replicas: 6/replicas: many/; s/^apiVersion/# mine\\n&/",
        "s/replicas: many/replicas: -7/",
        "s/replicas: -7/replicas: 7/",
    )
    assert "edited" in await edgek("edit", "deploy/web")
    last = (edgek.home / "seen2").read_text()
    assert "\n# mine\napiVersion:" in last
    assert "replicas: -7\n" in last
    assert re.findall(r"^#: line \d+: (.*)$", last, re.MULTILINE) == [
        "spec.replicas: expected a number of at least 0 and at most 10000, got -7"
    ]

    # an editor that is a script: it changes our lines, too, and will never put it right
    editor(*["s/replicas: .*/replicas: x/"] * 2)
    out = await edgek("edit", "deploy/web", code=1)
    assert "were not corrected\n  spec.replicas: expected an integer, got 'x'\n  your text" in out
    taken(re.search(r"your text is kept in (\S+)", out)[1])

    # were not corrected, given up, emptied, deleted: what was refused is never lost
    for second in ("", "#fail", "s/.*//", "#fail\ns/.*//"):
        editor("s/replicas: 7/replicas: [/", second)
        out = await edgek("edit", "deploy/web", code=1)
        text, mode = taken(re.search(r"\n  your text is kept in (\S+)\n$", out)[1])
        assert "replicas: [" in text
        assert mode & 0o077 == 0
    editor("#fail")
    assert "nothing was changed" in await edgek("edit", "deploy/web", code=1)
    editor("s/replicas: 7/replicas: 8/\n#fail")
    out = await edgek("edit", "deploy/web", code=1)
    assert "replicas: 8" in taken(re.search(r"your text is kept in (\S+)", out)[1])[0]
    edgek.environment["KUBE_EDITOR"] = "/nonexistent/editor"
    assert "EDITOR=nano" in await edgek("edit", "deploy/web", code=1)
    assert edgek.world.store.get(WEB)["spec"]["replicas"] == 7


async def test_watch_follows_several_kinds_in_any_form(edgek):
    await edgek("apply", "-f", str(edgek.file))
    async with trio.open_nursery() as nursery:
        process = await nursery.start(edgek.run, "get", "pods,cm", "-w", "-o", "name")
        out = b""
        with trio.fail_after(30):
            while not {b"pod/pod", b"configmap/cm"} <= set(out.split()):
                out += await process.stdout.receive_some()
            await edgek.world.put_pod("later")
            while b"pod/later" not in out:
                out += await process.stdout.receive_some()
        process.terminate()


async def test_a_condition_of_the_generation_before_is_no_answer(edgek):
    await edgek("apply", "-f", str(edgek.file))
    generation = edgek.world.store.get(WEB)["metadata"]["generation"]
    status = {"conditions": [{"type": "Available", "status": "True"}],
              "observedGeneration": generation}  # fmt: skip
    await edgek.world.store.commit([PutStatus(WEB, status)])
    await edgek("wait", "--for=condition=available", "deploy", "--all", "-A", "--timeout=20s")
    await edgek("scale", "deploy/web", "--replicas=3")
    late = await edgek("wait", "--for=condition=Available", "deploy/web", "--timeout=200ms", code=1)
    assert "timed out" in late


async def test_wait_for_conditions_deletions_and_settling(edgek):
    assert "condition met" in await edgek("wait", "--for", "condition=Ready", "pod/pod")
    out = await edgek("wait", "--for", "condition=Nope", "pod/pod", "--timeout", "200ms", code=1)
    assert "timed out" in out
    assert "not found" in await edgek("wait", "--for", "condition=Ready", "pod/none", code=1)

    async def later(write):
        await trio.testing.wait_all_tasks_blocked(0.3)
        await edgek.world.store.commit([write])

    async with trio.open_nursery() as nursery:
        nursery.start_soon(later, PutStatus(POD, {"phase": "Succeeded"}))
        await edgek("wait", "--for", "jsonpath={.status.phase}=Succeeded", "po", "-l", "app=web")
    assert await edgek("wait", "--settled") == "Settled\n"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(later, Delete(POD))
        await edgek("wait", "--for", "delete", "pod/pod")
    await edgek("apply", "-f", str(edgek.file))
    assert 'deployments.apps "wbe" not found' in await edgek(
        "wait", "--settled", "deploy/wbe", code=1
    )
    assert "no such objects" in await edgek("wait", "--settled", "pods", "-l", "app=none", code=1)
    out = await edgek("wait", "--settled", "deploy/web", "--timeout", "500ms", code=1)
    assert "not settled after" in out
    assert "edgek why deployment.apps/web" in out


async def test_settled_includes_a_file_that_was_dropped_or_removed_just_before(tmp_path):
    folder = tmp_path / "manifests"
    folder.mkdir()

    async def level():
        await drop.level()

    async with serving(level=level, manifests_dir=folder) as world, trio.open_nursery() as nursery:
        drop = await nursery.start(filedrop.run, world.config, world.store, world.cache)
        edgek = Edgek(world, tmp_path)
        cm = ObjectKey("ConfigMap", "default", "cm")
        (folder / "cm.yaml").write_text(MANIFEST.partition("---\n")[2])
        assert await edgek("wait", "--settled") == "Settled\n"
        assert world.store.get(cm)
        (folder / "cm.yaml").unlink()
        assert await edgek("wait", "--settled") == "Settled\n"
        assert world.store.get(cm) is None
        nursery.cancel_scope.cancel()


async def test_delete_waits_for_the_node_and_gives_up_in_time(edgek):
    out = await edgek("delete", "pod/pod", "--timeout", "300ms", code=1)
    assert "pod/pod deleted" in out
    assert "edgek why pod/pod" in out
    assert "deleted" in await edgek("delete", "pod/pod", "--force")
    assert edgek.world.store.get(POD) is None


async def test_proxy_lets_local_clients_in_and_web_pages_not(edgek):
    async with trio.open_nursery() as nursery:
        process = await nursery.start(edgek.run, "proxy", "--port", "0")
        with trio.fail_after(30):
            said = (await process.stdout.receive_some()).decode()
            port = int(re.search(r":(\d+)", said)[1])
            for host, status in (
                ("127.0.0.1", b"200"),
                ("localhost:1", b"200"),
                ("evil.example", b"403"),
            ):
                stream = await trio.open_tcp_stream("127.0.0.1", port)
                async with stream:
                    head = f"GET /version HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"
                    await stream.send_all(head.encode())
                    assert (await stream.receive_some())[9:12] == status
        process.terminate()


async def test_completion(edgek):
    for shell in ("bash", "zsh", "fish"):
        assert "_EDGEK_COMPLETE" in await edgek("completion", shell)

    async def complete(line):
        words = line.split(" ")
        edgek.environment |= {
            "_EDGEK_COMPLETE": "bash_complete", "COMP_WORDS": line,
            "COMP_CWORD": str(len(words) - 1),
        }  # fmt: skip
        return {w.partition(",")[2] for w in (await edgek()).split()}

    assert {"get", "apply"} <= await complete("edgek ")
    assert await complete("edgek ro") == {"rollout"}
    assert await complete("edgek get deployme") == {"deployments"}
    assert await complete("edgek get pods po") == {"pod"}
    assert await complete("edgek describe pod/p") == {"pod/pod"}
    assert await complete("edgek logs p") == {"pod"}
    assert await complete("edgek exec -e A = b -u 1 : 1 p") == {"pod"}, "as bash splits it"
    assert await complete("edgek logs -n ") == {"default"}
    assert await complete("edgek explain deploy.spec.re") == {
        "deploy.spec.replicas", "deploy.spec.revisionHistoryLimit",
    }  # fmt: skip


FORBIDDEN = (
    "trio",
    "attrs",
    "attr",
    "cattrs",
    "lmdb",
    "podman",
    "pyroute2",
    "rich",
    "yaml",
    "json",
)


@pytest.mark.parametrize(
    ("words", "also"),
    [(["--help"], ("click", "socket")), (["--version"], ("click", "socket")), (["get", "pods"], ()),
     (["describe", "pod/pod"], ()), (["logs", "pod"], ())],
)  # fmt: skip
async def test_a_verb_imports_only_what_it_needs(edgek, words, also):
    assert await loaded(edgek, words) & {*FORBIDDEN, *also} == set()


async def test_files_are_judged_by_the_agent_and_here_only_when_it_refuses(edgek):
    file = str(edgek.file)
    for words in (["apply", "-f", file], ["diff", "-f", file], ["delete", "-f", file, "--no-wait"]):
        assert "edgek.api.registry" not in await loaded(edgek, words), words
    edgek.file.write_text(MANIFEST.replace("replicas", "replica").replace("\ndata:", "\ndta:"))
    out = await edgek("apply", "-f", str(edgek.file), code=1)
    assert out.startswith("edgek: 2 errors, nothing was applied\n")
    assert f'{file}:6:3: spec.replica: unknown field (did you mean "replicas"?)\n' in out
    # of what is deleted only the names matter
    await edgek("delete", "-f", file, "--ignore-not-found")
    edgek.file.write_text(MANIFEST.replace("name: cm", "nam: cm"))
    assert "metadata.nam: unknown field" in await edgek("delete", "-f", file, code=1)


async def loaded(edgek, words):
    """Every module that a call has imported."""
    code = (
        "import os, sys\nsys.argv[1:] = " + repr(words) + "\nfrom edgek.cli import main\n"
        "leave = os._exit\n"
        "def tell(code):\n  os.write(2, '|'.join(sys.modules).encode())\n  leave(code)\n"
        "os._exit = tell\nmain.main()"
    )
    done = await trio.run_process(
        [sys.executable, "-c", code], capture_stdout=True, capture_stderr=True,
        env=edgek.environment,
    )  # fmt: skip
    found = set(done.stderr.decode().split("|"))
    assert "edgek.cli.main" in found
    return found


async def test_every_help_has_examples_and_is_quick_to_read(edgek):
    from edgek.cli.verbs import VERBS

    for verb in VERBS:
        out = await edgek(verb, "--help")
        assert "Examples:\n" in out, verb
        assert len(out.splitlines()) < 60 or verb == "agent", verb


async def write_on_another_side(store):
    other = MemoryStore(cluster_id="memory", node_key="other")
    doc = store.get(WEB)
    spec = {**doc["spec"], "replicas": 7, "minReadySeconds": 3}
    await other.commit([Apply(WEB, {**doc, "spec": spec})])
    rows = other.replica.entries(other.replica.origin, 0, count_max=9, bytes_max=1 << 20)
    await store.commit([Adopt(other.replica.origin, tuple(rows))])


async def test_conflicts_are_followed(edgek):
    await edgek("apply", "-f", str(edgek.file))
    store, said = edgek.world.store, b""
    async with trio.open_nursery() as nursery:
        process = await nursery.start(edgek.run, "conflicts", "-w")
        with trio.fail_after(60):
            while b"no conflicts\n" not in said:
                said += await process.stdout.receive_some()
            await write_on_another_side(store)
            about = {"kind": "Deployment", "namespace": "default", "name": "web"}
            event = {
                "apiVersion": "v1",
                "kind": "Event",
                "involvedObject": about,
                "metadata": {"name": "e", "namespace": "default"},
                "reason": "Conflict",
            }
            await store.commit([PutEvent(ObjectKey("Event", "default", "e"), event)])
            while b"deployment/web -n default  scale\n" not in said:
                said += await process.stdout.receive_some()
        process.terminate()


async def test_conflicts_shows_both_values_and_restores_one(edgek):
    assert await edgek("conflicts") == "no conflicts\n"
    await edgek("apply", "-f", str(edgek.file))
    store = edgek.world.store
    await write_on_another_side(store)
    shown = await edgek("conflicts")
    assert re.search(r"deployment/web -n default  scale\n  kept    by \S+ at \S+\n", shown)
    assert re.search(r"  lost 1  by .*\n    - 7\n    \+ 2\n", shown)
    told = re.search(r"^to restore a lost value: edgek (.*)$", shown, re.MULTILINE)
    assert told, "a person must not have to guess the flags"
    assert told[1].startswith("conflicts --restore deployment/web --register ")
    assert "deployment/web -n default  spec\n" in shown
    assert "  labels/" not in shown, "both sides wrote the same: nothing was lost"
    assert '"lost"' in await edgek("conflicts", "-o", "json")
    assert "choose one with --register" in await edgek(
        "conflicts", "--restore", "deploy/web", code=1
    )
    copied = "conflicts --restore deployment/web --register scale -n default"
    restored = await edgek(*copied.split())
    assert restored.startswith("deployment.apps/web scale restored\n")
    assert restored.endswith("    - 7\n    + 2\n"), "it shows what it has replaced"
    assert store.get(WEB)["spec"]["replicas"] == 2
    gone = await edgek("conflicts", "--restore", "deploy/web", "--register", "scale", code=1)
    assert "no such conflict" in gone


async def test_get_shows_managed_fields_only_on_request(edgek):
    client = await edgek.world.client()
    path = "/api/v1/namespaces/default/configmaps/cm?fieldManager=somebody"
    headers = {"content-type": "application/apply-patch+yaml"}
    await client.ask("PATCH", path, {"data": {"a": "1"}}, headers=headers)
    assert "somebody" not in await edgek("get", "cm", "-o", "yaml")
    assert "manager: somebody" in await edgek("get", "cm", "-o", "yaml", "--show-managed-fields")


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_a_lost_edit_is_a_warning_until_its_remedy_is_run(edgek, is_deleted):
    await edgek("create", "configmap", "c", "--from-literal=k=old")
    store, key = edgek.world.store, ObjectKey("ConfigMap", "default", "c")
    other = MemoryStore(cluster_id="c", node_key="other", clock=lambda: time.time() + 1)
    hand_over(store, other)
    await edgek("patch", "configmap", "c", "-p", '{"data": {"k": "mine"}}')
    await other.commit([Delete(key) if is_deleted else Apply(key, {"data": {"k": "theirs"}})])
    hand_over(other, store)
    assert '    + data.k: "mine"\n' in await edgek("conflicts")
    status = await edgek("status")
    assert "Warning    configmap/c: an edit made on" in status
    await edgek(*re.search(r"run `edgek (conflicts .*)`", status)[1].split())
    assert "Warning" not in await edgek("status")
    assert (store.get(key) or {}).get("data") == (None if is_deleted else {"k": "theirs"})
