"""Which bind mounts become claims on their folders. The project is in a real directory."""

import os

import pytest
from attrs import evolve

from edgek.api.kinds.persistentvolume import ONLY
from edgek.api.kinds.persistentvolumeclaim import FOLDER, FOLDER_NODE, IMAGE_VOLUME
from edgek.api.podspec.options import COMPOSE_UNGRANTED
from edgek.errors import Invalid
from edgek.host.mounts.folders import command
from edgek.procedures.manifests import survey
from edgek.projects.compose.host import Host, Mounted
from edgek.sources import objects
from edgek.sources.tree import Tree
from tests.support.objects.compose import Applied, claim, granted


@pytest.fixture
def root(tmp_path):
    (root := tmp_path / "blog").mkdir()
    (root / "nginx.conf").write_text("")
    return root


def path(at):
    return {"hostPath": {"path": str(at)}}, None


WEB = {"volumes": ["./nginx.conf:/etc/nginx.conf:ro", "./data/up:/up"], "ports": ["80:80"]}


def test_each_top_mount_is_a_claim_and_the_others_are_sub_paths(root):
    result = Applied(root, granted(root), web=WEB, db=[f"{root}/data:/db"])
    assert result.mounts("db") == {"/db": (claim("folder-data"), None)}
    assert result.mounts() == {
        "/etc/nginx.conf": (claim("folder-nginx-conf"), "nginx.conf"),
        "/up": (claim("folder-data"), "up"),
    }
    marks = result.marks("folder-data"), result.marks("folder-nginx-conf")
    assert [(m[FOLDER], m[FOLDER_NODE], m.get(ONLY)) for m in marks] == [
        (f"{root}/data", "pi", None), (str(root), "pi", "nginx.conf"),
    ]  # fmt: skip
    assert not {"nodeName", "affinity"} & result.pod().keys()
    assert result.spec("Deployment/db")["strategy"] == {"type": "Recreate"}
    assert not result.warnings
    assert not result.ungranted.lacking


def test_the_whole_folder_holds_its_parts_but_not_its_neighbours(root):
    result = Applied(root, granted(root.parent), web=[".:/app", "./.env:/e", "../media:/m"])
    assert result.mounts() == {
        "/app": (claim("folder"), None), "/e": (claim("folder"), ".env"),
        "/m": path(root.parent / "media"),
    }  # fmt: skip
    assert result.pod()["nodeName"] == "pi"


@pytest.mark.parametrize("has_grant", [False, True])
def test_without_the_grant_or_a_node_host_paths_stay(root, has_grant):
    host = Host(has_folder_claims=not has_grant, granted=(str(root),) * has_grant)
    result = Applied(root, host, web=WEB)
    assert result.mounts()["/up"] == path(root / "data/up")
    assert not result.named("PersistentVolumeClaim")
    assert result.ungranted.lacking == ([] if has_grant else [str(root)])


def test_the_grant_changes_no_template_of_a_new_project(root):
    first = Applied(root, Host(has_folder_claims=True, gives_grants=True), web=WEB)
    again = Applied(root, first.held(), web=WEB)
    assert first.pod() == again.pod() == Applied(root, granted(root), web=WEB).pod()
    assert first.ungranted.lacking == again.ungranted.lacking == [str(root)]


def test_a_project_that_runs_without_its_grant_keeps_its_template(root):
    mount = Mounted("web", "/up", "data-up", "", "", f"{root}/data/up", False, "pi", True)
    host = Host(has_folder_claims=True, gives_grants=True, mounted=[mount])
    assert Applied(root, host, web=WEB).pod() == Applied(root, Host(), web=WEB).pod()


def test_a_workload_records_the_grants_that_it_lacks_outside_its_template(root):
    (other := root.parent / "dotfiles").mkdir()
    (other / "x.conf").touch()
    (root / "x.conf").symlink_to(other / "x.conf")
    services = {"web": ["./data:/d", "./x.conf:/x:ro"], "db": ["./db:/d"], "cache": ["/kept"]}

    def recorded(host):
        result = Applied(root, host, **services)
        found = (result.docs[f"Deployment/{name}"] for name in services)
        assert COMPOSE_UNGRANTED not in str(result.spec("Deployment/web"))
        return [doc["metadata"].get("annotations", {}).get(COMPOSE_UNGRANTED) for doc in found]

    assert recorded(Host()) == [f"{root}\n{other}", str(root), None]
    assert recorded(granted(root.parent)) == [None] * 3


def test_a_folder_that_cannot_be_granted_lacks_a_grant_for_each_directory(root, monkeypatch):
    monkeypatch.setattr(
        "edgek.projects.compose.data.folders.is_personal", lambda path: path != root
    )
    result = Applied(root, Host(), web=WEB, db=["./data:/db", "./logs:/logs"])
    assert result.ungranted.lacking == [f"{root}/data", f"{root}/logs"]


def test_a_file_directly_in_a_home_gets_a_remedy_in_place_of_a_grant(root, monkeypatch):
    monkeypatch.setattr(
        "edgek.projects.compose.data.folders.is_personal", lambda path: path != root
    )
    root.chmod(0o700)
    result = Applied(root, Host(), web=WEB)
    assert [w.hint for w in result.warnings] == ["move the file into a folder of its own"]
    lacks = survey.with_grants(
        [{"command": command(root / "nginx.conf")}], {"blog": result.ungranted}
    )
    assert [lack["command"] for lack in lacks] == [command(root / "data/up", keep_owners=True)]


def test_a_path_through_a_link_to_the_project_is_inside_it(root):
    (link := root.parent / "link").symlink_to(root)
    result = Applied(root, granted(root), web=[f"{link}/abs:/abs"])
    assert result.marks("folder-abs")[FOLDER] == f"{root}/abs"


def test_a_pipe_and_a_link_to_elsewhere_stay_host_paths(root):
    os.mkfifo(root / "pipe")
    (root / "data").mkdir()
    (root / "data/big").symlink_to(root.parent)
    result = Applied(root, granted(root), web=["./pipe:/p", "./data/big:/b", "./data:/d"])
    assert result.mounts() == {
        "/p": path(root / "pipe"), "/b": path(root.parent),
        "/d": (claim("folder-data"), None),
    }  # fmt: skip


@pytest.mark.parametrize("is_private", [False, True])
def test_a_link_is_followed_where_the_agent_or_a_backup_would_not(root, monkeypatch, is_private):
    monkeypatch.setattr(Host, "is_private", lambda _host, _path: is_private)
    (real := root.parent / "real").mkdir()
    (real / "cert").touch()
    for link, to in (("data", real), ("cert", real / "cert"), ("../outside", real)):
        (root / link).symlink_to(to)
    mounts = ["./data/sub:/d", "./cert:/c", f"{root.parent}/outside:/o"]
    assert Applied(root, granted(root), web=mounts).mounts() == {
        "/d": path(real / "sub"),
        "/c": path((real if is_private else root) / "cert"),
        "/o": path(real if is_private else root.parent / "outside"),
    }
    options = objects.ComposeOptions(node="pi")  # as the manifests folder and git apply it
    Applied(root, Host(), web=[f"{root}/data:/d"])
    written = objects.compose([str(root / "compose.yaml")], Tree(), [], options)
    assert f"'hostPath': {{'path': '{root}/data'}}" in str([it.value for it in written])


def test_a_path_is_private_below_a_closed_directory(root):
    root.chmod(0o750)
    assert Host().is_private(f"{root}/missing/data")
    assert not Host().is_private("/usr/missing/data")


def test_similar_paths_get_claims_of_their_own(root):
    first = Applied(root, granted(root), web=["./a.b:/1"])
    host = first.held()
    host = evolve(host, granted=(str(root),), has_folder_claims=True)
    mounts = Applied(root, host, web=["./a-b:/2", "./a.b:/1"]).mounts()
    assert mounts["/1"] == first.mounts()["/1"] != mounts["/2"]


def test_the_person_says_what_is_data(root):
    mounts = ["./cache:/cache", "/mnt/photos:/photos", "/mnt/films:/films", "/kept"]
    answers = {"/cache/": False, "/photos": True, "/kept": "false", "/of/image": False}
    result = Applied(root, granted(root), web={"volumes": mounts, "x-edgek": {"data": answers}})
    assert result.mounts()["/cache"] == path(root / "cache")
    assert result.mounts()["/films"] == path("/mnt/films")
    assert result.marks("folder-mnt-photos")[FOLDER] == "/mnt/photos"
    waived = result.spec("WorkloadPolicy/web-unprotected")["unprotected"]
    assert set(waived) == {f"{root}/cache", "web-kept", "/of/image"}
    assert result.ungranted.lacking == ["/mnt/photos"]


@pytest.mark.parametrize("node", ["pi", "other", ""])
def test_claims_that_exist_are_used_from_any_machine(root, node):
    first = Applied(root, granted(root), web=WEB, db=["./data:/db"])
    (copy := root.parent / "copy").mkdir()
    again = Applied(copy, first.held(), node, web=WEB, db=["./data:/db"])
    assert again.docs == first.docs
    assert f"at {root}/data on node pi" in str(again.warnings)
    assert ("the files here are not used" in str(again.warnings)) == bool(node)
    assert not again.ungranted.lacking


@pytest.mark.parametrize("moved", [{}, {"path": "/volumes/x"}])
def test_a_copy_is_told_to_move_a_project_whose_data_is_in_its_folder(root, moved):
    host = Applied(root, granted(root), db=["./data:/db"]).held(volume="v", **moved)
    (copy := root.parent / "copy").mkdir()
    (warning,) = Applied(copy, host, db=["./data:/db"]).warnings
    assert (f"`edgek project move blog pi:{copy}`" in warning.hint) == (not moved)


def test_a_waived_path_inside_a_claim_is_told_that_it_is_restored(root):
    web = {"volumes": ["./data:/d", "./data/media:/m"], "x-edgek": {"data": {"/m": False}}}
    (warning,) = Applied(root, granted(root), web=web).warnings
    assert f"inside {root}/data, so it is copied and restored" in warning.message


@pytest.mark.parametrize(
    ("web", "refusal"),
    [
        ([".:/app"], "stale files"),
        ({"volumes": ["./data:/d"], "x-edgek": {"data": {"/d": False}}}, "stale files"),
        (["./data:/d", "./new:/new"], "this path is on node pi"),
    ],
)
def test_files_here_are_not_mounted_once_the_data_has_moved(root, web, refusal):
    first = Applied(root, granted(root), web=["./data:/d"])
    Applied(root, first.held(), web=web)
    with pytest.raises(Invalid) as raised:
        Applied(root, first.held(node="other", path="/volumes/x"), web=web)
    assert refusal in raised.value.errors[0].message


def image_with(*paths, **more):
    return Host(volumes_of=lambda _image, _pull: paths, **more)


def test_a_volume_of_the_image_is_a_claim_unless_something_else_is_said(root):
    web = {"volumes": ["/mnt/a:/a"], "tmpfs": ["/tmp"], "x-edgek": {"data": {"/cache": False}}}
    host = image_with("/data/", "/a/below", "/tmp", "/cache")
    result = Applied(root, host, web=web, many={"scale": 2})
    assert result.named("PersistentVolumeClaim") == ["web-data"]
    assert result.mounts()["/data"] == (claim("web-data"), None)
    assert result.notes()["edgek.dev/fill-volumes"] == "web-data"
    assert Applied(root, host, web=[]).spec("Deployment/web")["strategy"] == {"type": "Recreate"}


def test_such_a_claim_stays_while_the_image_cannot_be_seen(root):
    first = Applied(root, image_with("/data"), web=[])
    assert first.marks("web-data")[IMAGE_VOLUME] == "web:/data"
    assert Applied(root, Host(image_claims={"web": ["/data"]}), web=[]).docs == first.docs


def test_an_apply_does_not_replace_a_container_that_has_the_only_copy(root):
    result = Applied(root, image_with("/data", unkept={("web", "x", "/data")}), web=[])
    assert result.docs == Applied(root, Host(), web=[]).docs
    assert "edgek cp" in result.warnings[0].hint
