"""Kustomizations on the command line and under the agent, built by the real program."""

import os
import subprocess

import pytest
import trio
import yaml

from edgek.cli.root import run
from edgek.sources import process
from tests.support.clients import KUBECTL, needs, on_path  # noqa: F401
from tests.support.objects.files import config_map, rendered, write

pytestmark = [needs("kubectl"), pytest.mark.usefixtures("on_path"), pytest.mark.real_clock]

WEB = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: app
          image: nginx
"""
PATCH = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\nspec:\n  replicas: 3\n"
SITE = {
    "base/kustomization.yaml": "resources: [web.yaml]",
    "base/web.yaml": WEB,
    "prod/kustomization.yaml": """\
resources: [../base]
namespace: shop
namePrefix: prod-
commonAnnotations: {path: "https://example.org", env: prod}
patches: [{path: more.yaml}]
configMapGenerator: [{name: page, files: [index.html=page.html]}]
generatorOptions: {disableNameSuffixHash: true}
""",
    "prod/more.yaml": PATCH,
    "prod/page.html": "{{ hello",
}


async def built(root, path=".", bytes_max=1 << 20):
    return await process.build(root, path, name="site", bytes_max=bytes_max)


@pytest.mark.parametrize("path", ["prod", "prod/kustomization.yaml"])
def test_the_objects_are_those_of_the_real_program(path, tmp_path, capsys):
    write(tmp_path, SITE)
    real = subprocess.check_output([KUBECTL, "kustomize", tmp_path / "prod"])
    assert run(["render", "-k", str(tmp_path / path)]) == 0
    assert list(yaml.safe_load_all(capsys.readouterr().out)) == list(yaml.safe_load_all(real))


def test_a_tree_gives_neither_bases_nor_parts(tmp_path, capsys):
    component = "apiVersion: kustomize.config.k8s.io/v1alpha1\nkind: Component\nresources: [c.yaml]"
    write(tmp_path, SITE | {
        "x.yaml": config_map("x"), "prod/old/y.yaml": config_map("y"),
        "extra/kustomization.yaml": component, "extra/c.yaml": config_map("c"),
    })  # fmt: skip
    assert rendered(capsys, "-R", tmp_path)[0] == ["/x", "shop/prod-page", "shop/prod-web"]


def test_a_kustomization_can_be_the_base_of_an_overlay(tmp_path, capsys):
    write(tmp_path, SITE | {"lab/overlay.yaml": "base: ../prod\nnamespace: lab"})
    assert rendered(capsys, "-k", tmp_path / "lab")[0] == ["lab/prod-page", "lab/prod-web"]


@pytest.mark.parametrize(
    ("files", "error"),
    [
        (
            {"base/web.yaml": WEB + "          prots: []\n"},
            "base/web.yaml:12:11: Deployment/prod-web.spec.template.spec.containers[0].prots: ",
        ),
        (
            {"prod/more.yaml": PATCH.replace("3", "many")},
            "prod/more.yaml:5:13: Deployment/prod-web.spec.replicas: ",
        ),
        ({"base/web.yaml": "a: [\n"}, "base/web.yaml:2:1: "),
        (
            {"base/kustomization.yaml": "resources:\n  - wbe.yaml"},
            "base/kustomization.yaml:2:5: wbe.yaml: no such file",
        ),
        ({"base/kustomization.yaml": "resources: [../prod]"}, "../prod: it is its own base"),
        ({"base/kustomization.yaml": "resourcs: []"}, 'unknown field "resourcs"'),
        ({"base/kustomization.yaml": ""}, "base/kustomization.yaml: it is empty"),
        ({"base/kustomization.yaml": "kind: KUSTOMIZATION"}, "yaml:1:7: kind: expected Kustomiz"),
        (
            {"base/kustomization.yaml": "namespace: a, b\nresources: [web.yaml]"},
            "base/kustomization.yaml:1:12: namespace: expected lower-case",
        ),
    ],
)
def test_an_error_has_its_place(files, error, tmp_path, capsys, monkeypatch):
    write(tmp_path, SITE | files)
    monkeypatch.chdir(tmp_path)
    assert run(["validate", "-k", "prod"]) == 1
    assert error in capsys.readouterr().err


@pytest.mark.parametrize(
    ("log", "words"),
    [
        ('err=<\n\tFailed:\n\tapiVersion is wrong\n >', "Failed: apiVersion is wrong"),
        (
            'err="json: cannot unmarshal string into Go struct field R.count of type int64"',
            "count: expected a number without quotes, got a JSON string",
        ),
        ('err="unknown field \\"x\\""', 'unknown field "x"'),
        ('err="panic: no names\n\ngoroutine 1 [running]:\nmain()"', "it crashed: no names"),
    ],
)  # fmt: skip
def test_a_refusal_is_not_the_raw_log(log, words, tmp_path, capsys, monkeypatch):
    said = f'E0101 06:36:26.449952   29062 run.go:72] "command failed" {log}'
    script = f"#!/bin/sh\n/bin/cat {tmp_path}/said >&2; exit 1"
    write(tmp_path, SITE | {"said": said, "bin/kustomize": script})
    (tmp_path / "bin/kustomize").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    assert run(["validate", "-k", str(tmp_path / "prod")]) == 1
    assert capsys.readouterr().err.strip().endswith(f"kustomize failed: {words}")


def test_a_missing_program_is_named_with_its_package(tmp_path, capsys, monkeypatch):
    write(tmp_path, SITE)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert run(["validate", "-k", str(tmp_path / "prod")]) == 1
    assert "not installed (sudo apt-get install kustomize" in capsys.readouterr().err


async def test_the_agent_gets_typed_objects_with_their_files(tmp_path):
    write(tmp_path, SITE | {
        "x.yaml": config_map("x"), "compose.d/values.yaml": "a: 1",
        "blog/compose.yaml": "services: {web: {image: 'nginx:${TAG}'}}", "blog/.env": "TAG=7",
        "blog/compose.override.yaml": "services: {web: {command: [run]}}",
    })  # fmt: skip
    found = await built(tmp_path)
    assert found.errors == ()
    by_file = {(process.file_of(m), m.key.kind): m for m in found.manifests}
    assert by_file["x.yaml", "ConfigMap"].key.namespace == "default"
    assert by_file["base/web.yaml", "Deployment"].obj.spec.replicas == 3
    blog = by_file["blog/compose.yaml", "Deployment"]
    container = blog.obj.spec.template.spec.containers[0]
    assert (blog.key.namespace, container.image, container.args) == ("blog", "nginx:7", ("run",))


# The URLs have a scheme that nothing can fetch, so that a broken check contacts nobody.
PLUGIN = "apiVersion: builtin\nkind: PatchTransformer\nmetadata: {name: p}\npath: none://host/p"
REFUSED = {
    "base": ("resources: [../../outside]", "leads out of the source's tree"),
    "capitals": ("Bases: [../../outside]", "leads out of the source's tree"),
    "link": ("resources: [link]", "leads out of the source's tree"),
    "remote": ("resources: ['none://me:hunter2@host/x']", "none://host/x: the agent fetches"),
    "plugin": ("transformers: [plugin.yaml]", "plugin.yaml:4:7: none://host/p: the agent fetches"),
    "inline": (yaml.dump({"transformers": [PLUGIN]}), "the agent fetches nothing"),
    "blank": ("resources: [blank.yaml]", "the file is empty"),
    "pipe": ("resources: [pipe]", "not a regular file"),
    "patch": ("patches: [{patch: 'stringData: {a: hunter2}'}]", "unable to parse"),
    "secret": ("secretGenerator: [{name: s, literals: [a=hunter2, b]}]", "kustomize failed"),
}


async def test_the_agent_stays_in_its_tree_and_quotes_no_secret(tmp_path):
    write(tmp_path, {"outside/kustomization.yaml": "resources: [x.yaml]"})
    write(tmp_path, {"outside/x.yaml": config_map("x")})
    for name, (text, _) in REFUSED.items():
        folder = tmp_path / "tree" / name
        write(folder, {"kustomization.yaml": text, "plugin.yaml": PLUGIN, "blank.yaml": "\n"})
        (folder / "link").symlink_to(tmp_path / "outside")
        os.mkfifo(folder / "pipe")
    found = await built(tmp_path / "tree")
    assert found.manifests == ()
    for name, (_, words) in REFUSED.items():
        (error,) = (str(e) for e in found.errors if str(e).startswith(f"{name}/"))
        assert words in error
        assert "hunter2" not in error


@pytest.mark.parametrize(
    ("path", "words"),
    [
        ("gone", "no such file or folder"),
        ("..", "leads out of the source's tree"),
        ("linked", "leads out of the source's tree"),
        ("empty", "it has no objects"),
        ("app.py", "never runs Python"),
        ("large", "too large"),
    ],
)
async def test_a_source_that_gives_nothing_is_an_error(path, words, tmp_path):
    write(tmp_path, {"x.yaml": config_map("x")})
    write(root := tmp_path / "tree", {
        "empty/x.yaml": "# later", "app.py": "", "linked/y.yaml": config_map("y"),
        "large/x.yaml": config_map("x") + f"data: {{a: {'b' * 2000}}}",
    })  # fmt: skip
    (root / "linked/x.yaml").symlink_to(tmp_path / "x.yaml")
    found = await built(root, path, bytes_max=1000)
    assert found.manifests == ()
    assert words in str(found.errors[0])


async def test_a_cancelled_build_leaves_no_program_behind(tmp_path, monkeypatch):
    os.mkfifo(pipe := tmp_path / "pipe")
    write(tmp_path, SITE | {"bin/kustomize": f"#!/bin/sh\nexec /bin/sleep 600 >{pipe}"})
    (tmp_path / "bin/kustomize").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    with trio.fail_after(120):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(built, tmp_path, "prod")
            held = await trio.to_thread.run_sync(open, pipe, abandon_on_cancel=True)
            nursery.cancel_scope.cancel()
        assert await trio.to_thread.run_sync(held.read, abandon_on_cancel=True) == ""
    held.close()
