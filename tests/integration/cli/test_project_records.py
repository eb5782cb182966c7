"""What `edgek apply` records of a project's folder, against a real API server."""

from base64 import b64decode
from contextlib import closing

import trio

from edgek.api.stored import project_record
from edgek.client.http import Client
from edgek.client.routes import project_objects
from tests.integration.cli.writable_projects import app
from tests.integration.cli.writable_projects import site as site
from tests.support.server.command import edgek as edgek

KEY = project_record.key_of("site")


def stored(site):
    return project_record.decode(site.edgek.world.store.get(KEY)["data"])


async def test_an_apply_records_only_the_files_and_variables_that_it_used(site, monkeypatch):
    monkeypatch.setenv("TAG", "2")
    own = {
        ".env": "A=1\r\n",
        "Dockerfile": "FROM scratch",
        "compose.yaml": app("image: 'app:$TAG', build: ., env_file: [conf/vars]"),
        "conf/vars": "B=2",
    }
    site.write(own | {"notes.env": "C=3", ".ssh/key": "sesame"})
    store = site.edgek.world.store
    await site.does("apply", "--dry-run=server")
    assert store.get(KEY) is None
    await site.does("apply", "--profile", "debug")
    record = stored(site)
    assert record.files == {name: text.encode() for name, text in own.items()}
    assert record.root_names == (".env", "Dockerfile", "compose.yaml")
    assert record.options == {"filename": ("compose.yaml",), "profile": ("debug",)}
    assert record.variables == {"TAG": "2"}
    assert (record.folder, record.by_administrator) == (str(site.folder), True)
    before = store.revision()
    monkeypatch.chdir(site.folder)
    assert (await site.invoke("apply", "-f", ".", "--profile", "debug")).exit_code == 0
    assert store.revision() == before
    words = f"get secret -n kube-system {KEY.name} -o jsonpath={{.data.file-1}}".split()
    assert b64decode((await site.invoke(*words)).stdout) == b"FROM scratch"


async def test_a_command_gets_a_project_by_its_name(site):
    site.write({"compose.yaml": app("image: app")})
    await site.does("apply")
    record = stored(site)

    def check():
        with closing(Client()) as client:
            project, absent = (
                project_objects.named(client, "site"),
                project_objects.named(client, "absent"),
            )
            assert [workload.key.name for workload in project.workloads()] == ["app"]
            assert project.own_files() == record
            assert (absent.workloads(), absent.own_files()) == ([], None)

    await trio.to_thread.run_sync(check)


async def test_what_is_left_out_is_named(site):
    text = app("image: app, build: {dockerfile: Linked}, env_file: [big, ../root.env]")
    site.write({"compose.yaml": text, "big": "#" * project_record.FILES_BYTES_MAX, "key": "sesame"})
    (site.folder / ".env").symlink_to("../root.env")
    (site.folder / "Linked").symlink_to("key")
    done = await site.invoke("apply", "-f", str(site.folder))
    record = stored(site)
    assert list(record.files) == ["compose.yaml"]
    assert record.left_out == {
        ".env": "OutsideFolder",
        "../root.env": "OutsideFolder",
        "big": "TooLarge",
        "Linked": "Unreadable",
    }
    assert all(f"leaves out {name!r}" in done.output for name in record.left_out)
    assert record.root_names == (".env", "Linked", "big", "compose.yaml")
