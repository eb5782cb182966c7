"""Which project `edgek compose` means, and how it reads logs, against a real API server."""

import shutil
from contextlib import closing

import pytest
import trio

from edgek.api.stored import project_record
from edgek.cli.compose import services
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.images import pull
from edgek.cli.compose.inspect import logs, tables
from edgek.client.failure import Failure
from edgek.cluster.store.api import Delete
from edgek.procedures.manifests import survey
from edgek.procedures.up import grants
from edgek.procedures.up.command import Command, Flags
from tests.integration.cli.helpers import folder as folder
from tests.support.server.command import Edgek
from tests.support.server.serverkit import FakePodIO, serving

BLOG = "services:\n  My_web: {image: web, volumes: ['./data:/data']}\n"


class Runs(FakePodIO):
    async def logs(self, pod, container, **options):
        for second in self.lines["previous" if options["previous"] else "current"]:
            yield b"2026-01-01T02:00:0%d.123456789+02:00 line %d\n" % (second, second)


@pytest.fixture
async def edgek(tmp_path, monkeypatch):
    async with serving(pod_io=Runs({"previous": [1], "current": [2, 3]})) as world:
        monkeypatch.setenv("EDGEK_SOCKET", str(world.config.socket))
        yield Edgek(world, tmp_path)


async def services_in(directory, **flags):
    context = ComposeContext({"project_directory": str(directory), **flags})
    with closing(context.client):
        return [it.name for it in await trio.to_thread.run_sync(services.listed, context)]


async def refusal_in(directory, **flags):
    with pytest.raises(Failure) as refusal:
        await services_in(directory, **flags)
    return str(refusal.value)


async def test_a_project_is_new_after_a_pull_and_until_an_apply(edgek, folder):
    (folder / "compose.yaml").write_text("services: {web: {image: web}}")
    context = ComposeContext({"project_name": "blog"})

    def is_new():
        context.reader.hosts["blog"] = survey.host(context.client, "", "blog", pulls=None)
        up = Command(context.client, context.reader, "blog", "blog", ".", Flags(), dry_run=False)
        return grants._is_new(up)

    with closing(context.client):
        await trio.to_thread.run_sync(pull._create_namespace, context)
        assert await trio.to_thread.run_sync(is_new)
        await edgek("apply", "-f", ".")
        assert not await trio.to_thread.run_sync(is_new)


async def test_only_the_folder_of_a_project_implies_it(edgek, folder):
    file = folder / "compose.yaml"
    file.write_text(BLOG)
    await edgek("apply", "-f", ".")
    copy = shutil.copytree(folder, edgek.home / "old/blog")
    assert f"was applied from {folder}" in await refusal_in(copy)
    assert await services_in(copy, project_name="blog") == ["My_web"]
    assert "no such file" in await refusal_in(folder, files=["mistyped.yaml"])
    assert "is empty" in await refusal_in(folder, project_name="")

    file.write_text(BLOG + "  broken: [")
    assert await services_in(folder) == ["My_web"]
    file.unlink()
    assert await services_in(folder) == ["my_web"]
    assert await services_in(copy) == ["My_web"], "it has moved"
    (copy / "compose.yaml").write_text("services: {shop: {image: shop}}")
    assert "was applied from" in await refusal_in(copy)
    (edgek.home / "compose.yaml").write_text(BLOG)
    assert "file of blog is gone" in await refusal_in("")

    await edgek.world.store.commit([Delete(project_record.key_of("blog"))])
    assert "has other services: my-web" in await refusal_in(copy)
    file.write_text(BLOG)
    shutil.copy(file, copy)
    assert f"has its data in {folder}" in await refusal_in(copy)
    assert await services_in(folder) == ["My_web"]


async def test_a_namespace_of_manifests_is_no_compose_project(edgek, folder):
    await edgek("apply", "-f", str(edgek.file))
    (folder / "compose.yaml").write_text(f"name: default\n{BLOG}")
    assert "not from a Compose file" in await refusal_in(folder)


async def test_the_name_is_that_of_the_parsed_project(edgek, folder, monkeypatch):
    def names():
        return {ComposeContext({}).name, ComposeContext({}).load().name}

    (folder / "below").mkdir()
    (folder / "other.yaml").write_text(f"name: shop\n{BLOG}")
    monkeypatch.chdir(folder / "below")
    for text, variables in (
        (f"\ufeffname: 'shop' # of mine\r\n{BLOG}", ""),
        (f"name: s${{END:-x}}\n{BLOG}", "END=hop"),
        (f"name: &name shop\n{BLOG}", ""),
        (f"name:\n  shop\n{BLOG}", ""),
        ('{"name": "shop", "services": {"web": {"image": "web"}}}', ""),
        (f"name: other\n{BLOG}", "A=shop\nCOMPOSE_PROJECT_NAME=$A"),
        (BLOG, "COMPOSE_FILE=compose.yaml:other.yaml"),
    ):
        (folder / "compose.yaml").write_text(text, encoding="utf-8")
        (folder / ".env").write_text(variables)
        assert await trio.to_thread.run_sync(names) == {"shop"}, text


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_an_env_file_in_utf_16_needs_its_mark(tmp_path, monkeypatch, encoding):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "compose.yaml").write_text(BLOG)
    (tmp_path / ".env").write_text("\ufeffCOMPOSE_PROJECT_NAME=shop", encoding)
    assert ComposeContext({}).name == "shop"
    (tmp_path / ".env").write_text("COMPOSE_PROJECT_NAME=shop", encoding)
    with pytest.raises(Failure, match=r"\.env: it has zero bytes"):
        _ = ComposeContext({}).name
    assert ComposeContext({"project_name": "shop"}).name == "shop"


@pytest.mark.parametrize("tail", [0, 1, 3])
async def test_a_log_goes_on_after_a_restart_without_repeats(edgek, tail):
    pod = edgek.world.store.get(await edgek.world.put_pod())
    log = logs._Log(services.Container("web-1", "web", "c", pod), logs.Span(tail=tail))

    def numbers(read):
        with closing(ComposeContext({}).client) as client:
            return [int(line.text.removeprefix(b"line ")) for line in read(client)]

    assert await trio.to_thread.run_sync(numbers, log.history) == [1, 2, 3][3 - tail :]
    edgek.world.pod_io.lines.update(previous=[2, 3, 4], current=[5])
    assert await trio.to_thread.run_sync(numbers, log.unread) == [4, 5]


@pytest.mark.parametrize("form", ["{{range .Name}}{{end}}", "{{.Nmae}}"])
def test_a_template_that_cannot_be_filled_is_refused(form):
    with pytest.raises(Failure):
        tables.formatted([{"Name": "web"}], form, {})
