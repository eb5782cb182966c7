"""Projects whose files pods can write, against a real API server. The tests act for the pod."""

import json
import os
import pty

import pytest

from tests.integration.cli.helpers import config_map, names
from tests.integration.cli.writable_projects import InProcessCommands, app, site
from tests.support.clients import needs, on_path  # noqa: F401
from tests.support.objects.mounting import mounting_pod
from tests.support.server.command import edgek as edgek
from tests.support.server.rolekit import workload

__all__ = ["site"]

OVERRIDE = "compose.override.yaml"
PROGRAM = "open(__file__ + '.ran', 'w').close()\ndef manifests(): return []\n"


@pytest.mark.parametrize("reason", ["project", "grant"])
async def test_no_verb_runs_python_that_was_not_named(site, reason):
    site.write({"overlay.yaml": "base: x.py", "x.py": PROGRAM})
    if reason == "project":
        site.write({"compose.yaml": app("image: app")})
        (site.edgek.home / "grants.json").unlink()
    for verb in ("apply", "plan", "delete", "diff", "validate", "stop", "convert", "render", "get"):
        said = await site.refuses(verb)
        assert not (site.folder / "x.py.ran").exists()
        assert "x.py is not run" in said


@pytest.mark.parametrize("path", ["../root.env", "link"])
async def test_a_manifest_that_a_pod_can_write_uploads_nothing_from_outside(site, path):
    await site.runs()
    job = workload("Job", namespace="default", volumes=[{"name": "in", "inputs": {"path": path}}])
    site.write({"job.yaml": json.dumps(job)})
    (site.folder / "link").symlink_to("../root.env")
    done = await site.invoke("apply", "-f", f"{site.folder}/job.yaml", "--trust-files")
    assert f"{path} lies outside the folder of this file" in str(done.exception)


async def test_a_named_program_runs_without_the_modules_beside_it(site):
    site.write({"named.py": PROGRAM + "import x", "x.py": PROGRAM})
    done = await site.invoke("render", "-f", f"{site.folder}/named.py")
    assert [path.name for path in site.folder.glob("*.ran")] == ["named.py.ran"]
    assert "cannot import the modules beside it" in done.output


@pytest.mark.parametrize(
    ("file", "text", "words"),
    [
        (OVERRIDE, app("env_file: ../root.env"), "root.env"),
        (OVERRIDE, app("secrets: [s]") + "secrets: {s: {file: ../root.env}}", "root.env"),
        (OVERRIDE, app("configs: [c]") + "configs: {c: {file: ../root.env}}", "root.env"),
        (OVERRIDE, "include: [../other.yaml]", "other.yaml"),
        (OVERRIDE, app("extends: {file: ../other.yaml, service: app}"), "other.yaml"),
        (OVERRIDE, app("environment: [CLOUD_TOKEN]"), "variable CLOUD_TOKEN"),
        (OVERRIDE, app("volumes: ['/srv/photos:/p']"), "mount /srv/photos"),
        (OVERRIDE, app("devices: [/dev/ttyUSB0]"), "mount /dev/ttyUSB0"),
        (OVERRIDE, app("privileged: true"), "privileged"),
        (OVERRIDE, app("cap_add: [SYS_ADMIN]"), "SYS_ADMIN"),
        (OVERRIDE, app("network_mode: host"), "hostNetwork"),
        (OVERRIDE, app("ports: ['8022:22']"), "0.0.0.0:8022"),
        (".env", "COMPOSE_PROJECT_NAME=bank", "the project bank"),
        (".env", "COMPOSE_FILE=compose.yaml:../other.yaml", "other.yaml"),
        ("left.yaml", config_map("left"), "left.yaml"),
        ("compose.yaml", config_map("left"), "compose.yaml"),
        ("overlay.yaml", "namespace: default", "overlay.yaml"),
    ],
)
async def test_something_new_takes_one_agreement(site, file, text, words):
    await site.runs()
    site.write({file: text})
    said = await site.refuses()
    assert words in said
    assert "--trust-files" in said
    if file != "overlay.yaml":
        await site.does("apply", "--trust-files")
        await site.does("apply")


async def test_an_included_file_that_a_pod_can_write_exposes_the_project(site):
    site.write({OVERRIDE: "include: [part/a.yaml]", "part/a.yaml": app("")})
    await site.runs("volumes: ['./part:/part']")
    site.write({"part/a.yaml": app("env_file: ../../root.env")})
    assert "root.env" in await site.refuses()
    shown = await site.invoke("compose", "--project-directory", str(site.folder), "config")
    assert "--trust-files" in str(shown.exception)
    assert "sesame" not in shown.output
    agreed = ("--trust-files", "--project-directory", str(site.folder))
    assert "sesame" in (await site.invoke("compose", *agreed, "config")).output


async def test_other_verbs_are_not_turned_against_other_objects(site):
    await site.runs()
    site.write({OVERRIDE: "name: bank"})
    for verb in ("delete", "stop", "render"):
        assert "the project bank" in await site.refuses(verb)
    site.write({"kustomization.yaml": "resources: [../other.yaml]"})
    (site.folder / "compose.yaml").unlink()
    for verb in ("apply", "delete", "validate", "plan"):
        assert "kustomization.yaml, which is new" in await site.refuses(verb)


async def test_what_the_first_apply_had_outlasts_edits_and_a_deletion(site):
    await site.runs("volumes: ['.:/s', '/usr:/a:ro'], env_file: ../root.env, ports: ['80:80']")
    site.write({OVERRIDE: app("image: newer, volumes: ['./more:/more']"), "../root.env": "KEY=new"})
    await site.does("apply")
    await site.does("delete")
    site.write({OVERRIDE: app("volumes: ['/usr:/a']")})
    assert "mount /usr" in await site.refuses()
    (site.folder / OVERRIDE).unlink()
    await site.does("apply")


async def test_a_project_with_only_its_data_mounted_is_never_asked(site):
    await site.runs("volumes: ['./data:/data']")
    site.write({"extra.yaml": config_map("extra")})
    await site.runs("volumes: ['./data:/data', '/srv/a:/a'], env_file: ../root.env, pid: host")
    await site.does("delete")
    assert not site.records()


@pytest.mark.parametrize("name", ["app.env", "sub"])
async def test_a_link_out_of_the_data_is_not_followed(site, name):
    site.write({"data/app.env": "A=1"})
    await site.runs("volumes: ['./data:/data', './data/sub:/sub'], env_file: data/app.env")
    (site.folder / "data" / name).unlink(missing_ok=True)
    (site.folder / "data" / name).symlink_to(site.edgek.home / "root.env")
    assert "root.env" in await site.refuses()


async def test_a_writable_env_file_exposes_the_project(site):
    site.write({".env": "MEDIA=/srv/a"})
    await site.runs("volumes: ['./.env:/app/.env', '${MEDIA}:/media']")
    site.write({".env": "MEDIA=/home"})
    assert "mount /home" in await site.refuses()


async def test_a_project_without_a_record_applies_while_it_is_unchanged(site):
    site.write({"extra.yaml": config_map("extra"), ".env": "COMPOSE_PROJECT_NAME=shop"})
    await site.runs("volumes: ['.:/s', '/srv/a:/a'], env_file: ../root.env, ports: ['80:80']")
    await site.invoke("delete", "secret", "-n", "kube-system", *site.records())
    assert not site.records()
    await site.does("apply")
    await site.does("apply")
    site.write({OVERRIDE: app("env_file: ../more.env"), "../more.env": "MORE=1"})
    assert "more.env" in await site.refuses()


async def test_a_terminal_is_asked(site, edgek):
    await site.runs()
    site.write({OVERRIDE: app("env_file: ../root.env")})
    ours, theirs = pty.openpty()
    for answer, code, secrets in ((b"n\n", 1, []), (b"y\n", 0, ["app-env"])):
        os.write(ours, answer)
        said = await edgek("apply", "-f", site.folder, stdin=theirs, code=code)
        assert "[y/N]" in said
        assert names(edgek, "Secret", "site") == secrets
    os.close(ours)
    os.close(theirs)


async def test_a_claim_on_the_folder_exposes_it_even_when_nothing_else_is_left(site, edgek):
    await site.runs()
    await site.runs("volumes: ['.:/site'], x-edgek: {data: {/site: true}}")
    assert names(edgek, "PersistentVolumeClaim", "site") == ["folder"]
    await site.invoke("delete", "secret", "-n", "kube-system", *site.records())
    site.write({OVERRIDE: app("privileged: true")})
    assert "privileged" in await site.refuses()
    await site.invoke("delete", "deploy/app", "-n", "site")
    assert not names(edgek, "Deployment", "site")
    assert "privileged" in await site.refuses()


@needs("kubectl")
@pytest.mark.usefixtures("on_path")
@pytest.mark.parametrize("recipe", ["kustomization.yaml", "overlay.yaml"])
async def test_a_base_that_a_pod_can_write_takes_an_agreement(site, edgek, recipe):
    prod = InProcessCommands(edgek)
    prod.folder = edgek.home / "prod"
    site.write({"base/a.yaml": config_map("a"), "../pod.yaml": mounting_pod(site.folder)})
    if recipe == "overlay.yaml":
        prod.write({recipe: "base: ../site/base"})
    else:
        prod.write({recipe: "resources: [../site/base]"})
        site.write({f"base/{recipe}": "resources: [a.yaml]"})
    await prod.does("apply")  # A grant alone is no reason to ask.
    await site.invoke("apply", "-f", str(edgek.home / "pod.yaml"))
    for name in ("b", "c"):
        site.write({"base/a.yaml": config_map(name)})
        assert f"pods can write files of {site.folder}/base" in await prod.refuses()
        await prod.does("apply", "--trust-files")
        await prod.does("apply")


async def test_a_granted_project_is_validated_without_an_agent(site, edgek, monkeypatch):
    await site.runs("volumes: ['./data:/data'], env_file: ../root.env, environment: [CLOUD_TOKEN]")
    monkeypatch.setenv("EDGEK_SOCKET", str(edgek.home / "no.sock"))
    await site.does("validate")
    assert "cannot list the pods" in await site.refuses("render")


async def test_plain_manifests_that_any_pod_can_write_take_an_agreement(site, edgek):
    site.write({"a.yaml": config_map("a"), "../pod.yaml": mounting_pod(site.folder)})
    await site.does("apply")
    await site.invoke("apply", "-f", str(edgek.home / "pod.yaml"))
    await site.does("apply")  # The cluster has these objects already.
    site.write({"left.yaml": config_map("left")})
    assert "left.yaml" in await site.refuses()
    await site.invoke("delete", "pod/writer")
    assert "writer" not in names(edgek, "Pod", "default")
    assert "left.yaml" in await site.refuses()
    await site.does("apply", "--trust-files")
    await site.does("apply")
