"""Application files through the command, against a real API server."""

import os
import signal
import subprocess
from pathlib import Path

import pytest
import trio
import yaml

from edgek.api.meta import ObjectKey
from edgek.client.failure import Failure
from edgek.procedures.manifests import applications
from edgek.sources.applications import process
from tests.integration.cli.helpers import names
from tests.support.readers import reader_of
from tests.support.server.command import COMMAND, edgek  # noqa: F401
from tests.support.server.kubectl import KUBECTL, Kubectl

HEAD = "from dataclasses import dataclass; from edgek.manifests import *\n"
APP = """
@dataclass
class Params:
    count: int = 2
    prefix: str = "a"
    common: bool = False

def manifests(params):
    for n in range(params.count):
        yield [ConfigMap(metadata=ObjectMeta(name=f"{params.prefix}{n}"), data={"on": "yes"})]
    if params.common:
        yield ConfigMap(metadata=ObjectMeta(name="common", namespace="default"))
"""


def write(path, text=APP):
    path.parent.mkdir(exist_ok=True)
    path.write_text(HEAD + text)
    return str(path)


async def test_every_verb_takes_an_application(edgek):  # noqa: F811
    app = write(edgek.home / "app.py")
    (values := edgek.home / "site.yaml").write_text("prefix: b\ncount: 1\n")
    given = ("-f", app, "--values", str(values), "--set", "count=3")
    assert "3 objects, valid" in await edgek("validate", *given)
    assert "+  name: b2" in await edgek("plan", *given, code=1)
    await edgek("apply", *given)
    assert await edgek("diff", *given, "--prune") == ""
    fewer = (*given, "--set", "count=2", "--prune")
    assert "-  name: b2" in await edgek("diff", *fewer, code=1)
    assert "configmap/b2 pruned (dry run)" in await edgek("apply", *fewer, "--dry-run")
    assert names(edgek) == ["b0", "b1", "b2"]
    await edgek("delete", *given)
    assert names(edgek) == []
    out = await edgek("apply", "-f", str(edgek.file), "--set", "a=1", code=1)
    assert "--set needs an application" in out
    assert names(edgek) == []


@pytest.mark.skipif(KUBECTL is None, reason="kubectl is not installed")
async def test_kubectl_takes_what_is_rendered_and_it_is_always_the_same(edgek):  # noqa: F811
    app = write(
        edgek.home / "app.py",
        APP.replace("range(params.count)", "set('abcdefgh')").replace("yes", "y"),
    )
    text = await edgek("render", "-f", app)
    assert await edgek("render", app) == text
    kubectl = Kubectl(edgek.world, await edgek.world.tcp_proxy(), edgek.home)
    await kubectl("create", "namespace", "shop")
    await kubectl("apply", "-n", "shop", "-f", "-", stdin=text.encode())
    assert edgek.world.store.get(ObjectKey("ConfigMap", "shop", "ah"))["data"] == {"on": "y"}


async def test_installations_prune_only_their_own_objects(edgek):  # noqa: F811
    app, other = write(edgek.home / "one/app.py"), write(edgek.home / "two/app.py")
    await edgek("create", "ns", "shop")
    await edgek("apply", "-f", app, "--set", "common=true")
    await edgek("apply", "-f", app, "--set", "prefix=b")
    await edgek("apply", "-f", app, "-n", "shop", "--prune")
    await edgek("apply", "-f", other, "--set", "prefix=c", "--set", "common=true", "--prune")
    await edgek("apply", "-f", app, "--set", "count=0", "--prune", code=1)
    assert names(edgek) == ["a0", "a1", "b0", "b1", "c0", "c1", "common"]
    out = await edgek("apply", "-f", app, "--set", "count=1", "--prune")
    assert "configmap/common kept: another application makes it too" in out
    assert names(edgek) == ["a0", "b0", "b1", "c0", "c1", "common"]
    await edgek("apply", "-f", other, "--set", "prefix=c", "--prune")
    assert names(edgek) == ["a0", "b0", "b1", "c0", "c1"]
    assert names(edgek, namespace="shop") == ["a0", "a1"]


async def test_a_prune_keeps_data(edgek):  # noqa: F811
    more = """
    yield Namespace(metadata=ObjectMeta(name="shop"))
    yield Service(metadata=ObjectMeta(name="web"), spec=ServiceSpec(ports=[ServicePort(port=80)]))
    for name, volume in (("bound", "disk"), ("unbound", "")):
        yield PersistentVolumeClaim(metadata=ObjectMeta(name=name), spec=PersistentVolumeClaimSpec(
            access_modes=["ReadWriteOnce"], volume_name=volume,
            resources=VolumeResourceRequirements(requests={"storage": "1Gi"})))
"""
    await edgek("apply", "-f", write(edgek.home / "app.py", APP + more))
    out = await edgek("apply", "-f", write(edgek.home / "app.py"), "--prune")
    assert "persistentvolumeclaim/bound kept: it is bound" in out
    assert "namespace/shop kept" in out
    assert "endpoints" not in out
    assert names(edgek, "PersistentVolumeClaim") == ["bound"]
    assert names(edgek, "Service") == []


async def test_all_mistakes_have_the_users_lines(edgek):  # noqa: F811
    (edgek.home / "beside.py").write_text("import json\ndef fail():\n    json.loads('')\n")
    text = """import beside
def manifests(params):
    print("noise")
    yield ConfigMap(metadata=ObjectMeta(name="good"))
    yield ConfigMap(
        metadata=ObjectMeta(name="Not A Name"))
    yield ConfigMap(metadata=ObjectMeta(name="b"), dta={})
    yield "text"
    beside.fail()
"""
    app = edgek.home / "app.py"
    app.write_bytes(("\ufeff" + HEAD + text).replace("\n", "\r\n").encode())
    out = await edgek("apply", "-f", str(app), code=1)
    assert out.count("noise") == 1
    assert "4 errors, nothing was applied" in out
    assert f"{app}:7:1: metadata.name" in out
    assert f"{app}:8:1: dta: unknown field" in out
    assert f"{app}:9:1: expected an object" in out
    assert "beside.py:3:1: JSONDecodeError" in out
    assert f"called from {app}:10, in manifests" in out
    assert "decoder.py" not in out
    assert "child.py" not in out
    assert names(edgek) == []
    assert not (edgek.home / "__pycache__").exists()

    write(app, APP.replace('namespace="default"', 'namespace="missing"'))
    out = await edgek("apply", "-f", str(app), "--set", "common=true", code=1)
    assert f"{app}:13:1: " in out
    assert names(edgek) == []


async def test_a_file_runs_only_when_it_is_named(edgek):  # noqa: F811
    mark = edgek.home / "ran"
    app = write(edgek.home / "app.py", f"open({str(mark)!r}, 'w').close()\n{APP}")
    await edgek("apply", "-f", str(edgek.home))
    await edgek("apply", "-f", "-", stdin=Path(app).read_bytes(), code=1)  # noqa: ASYNC240
    assert not mark.exists()

    (prod := edgek.home / "prod").mkdir()
    (prod / "site.yaml").write_text("prefix: p\ncount: 5\n")
    head = "base: ../app.py\nvaluesFiles: [site.yaml]\nnamespace: shop\nvalues:\n"
    patch = "patches:\n- {target: ConfigMap/p0, set: {'data[x]': z}}\n"
    (prod / "overlay.yaml").write_text(f"{head}  count: 1\n{patch}")
    doc = yaml.safe_load(await edgek("render", "-k", str(prod)))
    assert doc["metadata"] == {"name": "p0", "namespace": "shop"}
    assert doc["data"] == {"on": "yes", "x": "z"}
    (prod / "overlay.yaml").write_text(f"{head}  prefix: x\n  cuont: 1\n")
    assert "overlay.yaml:6:3: cuont" in await edgek("validate", str(prod), code=1)


def test_values_are_not_in_the_childs_arguments(tmp_path):
    text = APP.replace('"yes"', 'open("/proc/self/cmdline").read()')
    made = applications.render(
        reader_of(sets=("prefix=hunter2",)), write(tmp_path / "app.py", text), []
    ).objects[0]
    assert made.value["metadata"]["name"] == "hunter20"
    assert "hunter2" not in made.value["data"]["on"]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("x = (", "SyntaxError: '(' was never closed"),
        ("from edgek.manifests import Deploymnt", 'has no Deploymnt (did you mean "Deployment"?)'),
        ("def manifests(params): pass", "got None (is a `return` missing?)"),
        ("raise SystemExit(0)", "SystemExit: 0"),
        (r"def manifests(params): return ConfigMap(data={'a': '\ud800'})", "lone surrogate"),
    ],
)
def test_a_broken_file_has_one_error(tmp_path, text, message):
    (error,) = applications.render(reader_of(), write(tmp_path / "app.py", text), []).errors
    assert error.line == 2
    assert str(error).endswith(message)


def test_the_memory_limit_is_reported_at_its_line(tmp_path):
    app = write(tmp_path / "app.py", "def manifests(params):\n    return bytes(1 << 30)\n")
    (error,) = applications.render(reader_of(), app, []).errors
    assert str(error) == f"{app}:3:1: stopped at the memory limit of 512 MiB"


def test_the_time_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(process, "SECONDS_MAX", 1)
    with pytest.raises(Failure, match="stopped at the time limit of 1 s"):
        applications.render(
            reader_of(), write(tmp_path / "app.py", "import time; time.sleep(100)"), []
        )


@pytest.mark.parametrize("killed", [False, True])
async def test_its_children_end_with_the_command(tmp_path, killed):
    text = "import subprocess; child = subprocess.Popen(['sleep', '170']); print('started')\n"
    app = write(tmp_path / "app.py", text + ("child.wait()" if killed else APP))
    command = await trio.lowlevel.open_process(
        [*COMMAND, "render", app], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
    )
    with trio.fail_after(60):
        async with command.stderr:
            assert (await command.stderr.receive_some()).startswith(b"started")
            if killed:
                os.kill(command.pid, signal.SIGKILL)
            async for _ in command.stderr:  # It ends when `sleep` no longer holds the pipe.
                pass
        assert await command.wait() == (-signal.SIGKILL if killed else 0)
