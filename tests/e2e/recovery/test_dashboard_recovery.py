"""An owner with only a phone snapshots, restores and fails over a project, on two real hosts.

The browser runs in the second host's network namespace. The tests build on each other. With
EDGEK_SCREENSHOTS=FOLDER, they save what the phone shows.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.e2e.conftest import cluster, hosts
from tests.e2e.harness.dashboard import (
    MARKUP,
    PHONE,
    Observer,
    link_as,
    link_of,
    look,
    press,
    region,
    visit,
)
from tests.support.browser import CHROMIUM, chromium
from tests.support.pods import archives
from tests.support.polling import until

NAME = "dashphon"
COMPOSE = f"""\
services:
  web:
    image: localhost/edgek-hello:1
    restart: always
    stop_grace_period: 0s
    command: [sleep, "9999"]
    volumes: [{{type: bind, source: "./{MARKUP}", target: /data}}]
    x-edgek: {{data: {{/data: true}}}}
"""
NOTES = """\
name: notes
services:
  web:
    image: localhost/edgek-hello:1
    stop_grace_period: 0s
    command: [sleep, "9999"]
    volumes: ["data:/data"]
volumes: {data: {}}
"""
CRASHING = f"""\
name: wiki
services:
  web: {{image: "localhost/edgek-hello:1", ports: ["8099:8080"], stop_grace_period: 0s}}
  db:
    image: localhost/edgek-hello:1
    restart: always
    entrypoint: [sh, -c, "echo 'FATAL: {MARKUP}'; exit 1"]
"""
FIREWALL = """
add table inet owner
add chain inet owner input { type filter hook input priority 0; }
add rule inet owner input tcp dport 6443 drop
"""
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not CHROMIUM, reason="needs chromium (scripts/test installs it)"),
    pytest.mark.skipif(not shutil.which("restic"), reason="needs restic"),
]


@pytest.fixture(scope="module")
def two():
    with hosts(2, NAME) as nodes:
        folder = nodes[0].projects_dir / "diary"
        (folder / MARKUP).mkdir(parents=True)
        owner = nodes[0].state_dir.stat()
        os.chown(folder / MARKUP, owner.st_uid, owner.st_gid)
        (folder / "compose.yaml").write_text(COMPOSE)
        nodes[0].edgek("apply", "-f", str(folder), "--wait")
        yield nodes


@pytest.fixture(scope="module")
def repository(two):
    """A folder that both hosts reach."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        shutil.chown(folder, two[1].state_dir.owner())
        yield Path(folder)


@pytest.fixture(scope="module")
def observer(two):
    with chromium(two[1].netns) as browser:
        yield Observer(browser)


@pytest.fixture
def phone(observer):
    """Opens the project's page with a link."""
    profiles = []

    def open_page(link, project="diary"):
        profiles.append(observer.profile(link, ignore_https_errors=True, viewport=PHONE))
        page = profiles[-1].new_page()
        page.goto(link)
        expect(page.get_by_role("banner")).to_contain_text("Live")
        visit(page, f"projects/{project}")
        expect(region(page, "Restore points")).to_be_visible()
        return page

    yield open_page
    for profile in profiles:
        profile.close()
    problems, observer.problems[:] = observer.problems[:], []
    assert problems == []


def card(page, project):
    return page.get_by_role("article", name=f"Project {project}")


def in_web(node, script):
    return node.edgek("exec", "-n", "diary", "deploy/web", "--", "sh", "-c", script).strip()


def status_of(page, method, path):
    """Sends a request with the page's session, as if a button had been offered."""
    script = """([method, path]) => import("./session.js")
      .then(({ request }) => request(method, path)).then(() => 200, (error) => error.status)"""
    return page.evaluate(script, [method, f"/apis/edgek.dev/v1/{path}"])


def test_a_firewall_is_named_and_its_remedy_lets_the_link_through(two, phone):
    enter = ("nsenter", f"--net=/run/netns/{two[0].netns}")
    subprocess.run([*enter, "nft", "-f", "-"], input=FIREWALL, text=True, check=True)
    printed = two[0].run("edgek", "dashboard", "--remote").stderr
    print(printed)
    remedy = re.search(r"^  sudo (nft .*)", printed, re.MULTILINE)[1]
    subprocess.run([*enter, *shlex.split(remedy)], check=True)
    again = two[0].run("edgek", "dashboard", "--remote")
    print(again.stdout, again.stderr)
    assert "Warning" not in again.stderr
    assert again.stdout.startswith("https://10.90.0.1:6443/ui/#login=")
    page = phone(again.stdout.strip())
    expect(page.get_by_role("banner")).to_contain_text("@node1 on node1")
    expect(region(page, "Protection")).to_contain_text("edgek protect --replicas")
    expect(region(page, "Restore points")).to_contain_text("There is no restore point.")
    look(page, "unprotected")


def test_the_page_does_not_poll(two, phone, observer):
    page = phone(link_of(two[1]))

    def is_quiet():
        before = len(observer.requests)
        page.wait_for_timeout(5500)
        return len(observer.requests) == before

    until(is_quiet, "a time without requests")


def test_a_snapshot_is_restored_and_the_restore_is_undone(two, phone):
    in_web(two[0], "echo first >/data/page")
    page = phone(link_of(two[1]))
    dialog = page.get_by_role("dialog")
    press(page, "Take a snapshot")
    press(dialog, "Take a snapshot")
    expect(dialog).to_contain_text("Took the restore point")
    press(dialog, "Close")
    in_web(two[0], "echo second >/data/page")

    press(region(page, "Restore points").locator("li", has_text="by hand"), "Restore")
    expect(dialog).to_contain_text(f"{MARKUP}: everything written since then is rewound")
    look(page, "restore-plan")
    assert in_web(two[0], "cat /data/page") == "second"
    press(dialog, "Restore")
    expect(dialog).to_contain_text("Every service that should run is ready")
    look(page, "restored")
    assert in_web(two[0], "cat /data/page") == "first"

    press(dialog, "Undo")
    press(dialog, "Restore")
    expect(dialog).to_contain_text("Every service that should run is ready")
    assert in_web(two[0], "cat /data/page") == "second"
    expect(dialog).not_to_contain_text("edgek project dismiss diary")
    press(dialog, "Close")
    assert "The project diary was restored" in two[0].run("edgek", "status", check=False).stdout
    look(page, "rewound")
    two[0].edgek("project", "dismiss", "diary")


def test_the_first_page_tells_of_a_crash_and_has_its_log(two, phone):
    two[0].apply(CRASHING)
    try:
        page = phone(link_of(two[1]))
        visit(page, "")
        crashing, diary = (card(page, name) for name in ("wiki", "diary"))
        expect(diary).to_contain_text(re.compile("Running.*edgek-hello:1.*Last backupNone"))
        expect(crashing).to_contain_text("edgek compose -p wiki logs db")
        expect(crashing.get_by_role("link", name=":8099")).to_be_visible()
        assert crashing.bounding_box()["y"] < diary.bounding_box()["y"]
        look(page, "first-page")
        text = page.get_by_role("main").inner_text()
        assert not re.search(r"(?i)\bpods?\b|claim|deployment|cordon|drain", text)
        press(crashing, "Logs")
        expect(page.get_by_role("log")).to_contain_text(f"FATAL: {MARKUP}")
        look(page, "crash-log")
        press(page.get_by_role("dialog"), "Close")
        crashing.get_by_role("link", name="wiki").click()
        expect(region(page, "Services")).to_be_visible()
        expect(page.get_by_role("main")).to_contain_text("edgek compose -p wiki logs db")
        look(page, "crash")
    finally:
        two[0].edgek("delete", "namespace", "wiki")


def test_only_an_administrator_dismisses_a_folders_rewind_and_reads_the_file(two, phone, tmp_path):
    point = re.search(r"point-[\w-]+", two[0].edgek("project", "snapshot", "diary"))[0]
    two[0].edgek("project", "restore", "diary", point, "--yes")
    page, editor = phone(link_of(two[1])), phone(link_as("edit", two[1], tmp_path))
    press(page, "Show the file as last applied")
    expect(region(page, "Compose file")).to_contain_text(COMPOSE)
    look(page, "compose-file")
    expect(editor.get_by_role("main")).to_contain_text("edgek project dismiss diary")
    expect(editor.get_by_role("button", name=re.compile("Dismiss|the file"))).to_have_count(0)

    visit(page, "")
    press(card(page, "diary"), "Dismiss")
    expect(page.get_by_role("dialog")).to_contain_text(f"{MARKUP} lacks any writes from")
    look(page, "dismiss")
    press(page.get_by_role("dialog"), "Dismiss")
    expect(card(page, "diary").locator(".bad")).to_have_count(0)
    two[0].settled()
    two[0].edgek("project", "delete-point", "diary", point, "--yes")


def test_every_page_shows_the_image_that_runs_after_an_undo(two, phone, tmp_path):
    archive = tmp_path / "image.tar"
    archive.write_bytes(archives.docker("localhost/undone:2", mark="2"))
    with archive.open("rb") as image:
        two[0].edgek("image", "import", "-", stdin=image)
    file = two[0].projects_dir / "diary/compose.yaml"
    file.write_text(COMPOSE.replace("edgek-hello:1", "undone:2"))
    two[0].edgek("apply", "-f", str(file.parent))
    until(lambda: "undone:2" in two[0].edgek("compose", "-f", str(file), "ps"), "the new image")
    two[0].edgek("project", "restore", "diary", "--before-update", "--yes")

    page = phone(link_of(two[1]))
    expect(page.get_by_role("table", name="Services")).to_contain_text("edgek-hello:1")
    visit(page, "workloads")
    workloads = page.get_by_role("table", name="Workloads")
    expect(workloads).to_contain_text("edgek-hello:1")
    workloads.get_by_role("link", name="web").click()
    expect(page.get_by_role("table", name="Containers")).to_contain_text("edgek-hello:1")
    two[0].edgek("compose", "-f", str(file), "stop")
    for view in (("ps", "-a"), ("images",)):
        assert "edgek-hello" in two[0].edgek("compose", "-f", str(file), *view)

    file.write_text(COMPOSE)
    two[0].edgek("compose", "-f", str(file), "up", "-d", "--wait")
    two[0].edgek("project", "dismiss", "diary")


@pytest.mark.parametrize("role", ["view", "edit"])
def test_a_folder_of_the_host_is_for_administrators(two, phone, tmp_path, role):
    page = phone(link_as(role, two[1], tmp_path))
    points = region(page, "Restore points")
    point = points.get_by_role("listitem").filter(has_text="by hand").get_attribute("aria-label")
    look(page, role)
    expect(points.get_by_role("button")).to_have_count(0)
    for route in ("snapshot", f"restore?point={point}"):
        assert status_of(page, "POST", f"projects/diary/{route}") == 403


def test_an_editor_restores_a_volume_also_while_the_project_is_down(two, phone, tmp_path):
    two[0].apply(NOTES)
    two[0].edgek("rollout", "status", "-n", "notes", "deployment/web")
    page = phone(link_as("edit", two[1], tmp_path), "notes")
    dialog = page.get_by_role("dialog")
    press(page, "Take a snapshot")
    press(dialog, "Take a snapshot")
    expect(dialog).to_contain_text("Took the restore point")
    press(dialog, "Close")
    viewer = phone(link_as("view", two[1], tmp_path), "notes")
    expect(region(viewer, "Restore points")).to_contain_text("by hand")
    expect(region(viewer, "Restore points").get_by_role("button")).to_have_count(0)
    assert status_of(viewer, "POST", "projects/notes/snapshot") == 403

    two[0].edgek("delete", "-n", "notes", "deployment/web")
    expect(page.locator(".object-head .badge")).to_have_text(["Down"])
    press(region(page, "Restore points").locator("li", has_text="by hand"), "Restore")
    press(dialog, "Restore")
    expect(dialog).to_contain_text("are restored")
    press(dialog, "Close")
    look(page, "down")
    visit(viewer, "projects")
    expect(card(viewer, "notes")).to_contain_text(re.compile("Down.*To start it.*edgek .* notes"))
    two[0].edgek("delete", "namespace", "notes")


def test_the_printed_commands_protect_the_project(two, phone, repository, tmp_path):
    in_web(two[0], "echo second >/data/page")
    page = phone(link_of(two[1]))
    for title, flags in (("Backup", ["--kit", str(tmp_path / "kit")]), ("Replica", [])):
        row = page.get_by_role("group", name=title)
        command = row.locator("code").inner_text().replace("REPOSITORY", str(repository))
        two[0].run(*shlex.split(command.removeprefix("sudo ")), *flags, "--yes")
        expect(row).to_contain_text("Protected")
        expect(region(page, "Restore points").get_by_text(title, exact=True)).to_be_visible()
    look(page, "protected")
    page.set_viewport_size({"width": 1280, "height": 800})
    look(page, "protected-laptop")
    visit(page, "")
    expect(page.get_by_role("article", name="Project diary")).to_contain_text("ago Protected")


@pytest.mark.parametrize("store", ["replica", "backup"])
def test_a_point_of_another_store_is_restored(two, phone, store):
    page = phone(link_of(two[1]))
    dialog = page.get_by_role("dialog")
    # It takes the oldest, because each restore is followed by a new backup.
    press(page.get_by_role("listitem", name=re.compile(f"^{store}-")).last, "Restore")
    expect(dialog).to_contain_text("everything written since then is rewound")
    look(page, f"{store}-plan")
    in_web(two[0], "echo damaged >/data/page")
    press(dialog, "Restore")
    expect(dialog).to_contain_text("Every service that should run is ready", timeout=180_000)
    assert in_web(two[0], "cat /data/page") == "second"
    two[0].edgek("project", "dismiss", "diary")


def test_only_an_administrator_fails_over_after_saying_that_the_host_is_off(two, phone, tmp_path):
    page, editor = phone(link_of(two[1])), phone(link_as("edit", two[1], tmp_path))
    cluster("kill", "node1", name=NAME)
    expect(editor.get_by_role("main")).to_contain_text("node1 has data of diary")
    expect(editor.get_by_role("button", name="Fail over")).to_have_count(0)
    assert status_of(editor, "POST", "failovers/node1") == 403
    visit(editor, "projects")
    expect(editor.get_by_role("article", name="Project diary")).to_contain_text("Unreachable")
    expect(page.get_by_role("group", name="Replica")).to_contain_text("Available")
    expect(page.get_by_role("button", name="Fail over")).to_be_in_viewport()
    expect(page.get_by_text("Other problems")).to_be_visible()
    expect(page.locator(".notice.bad:visible")).to_have_count(1)
    look(page, "unreachable")

    dialog = page.get_by_role("dialog")
    press(page.get_by_role("listitem", name=re.compile("^backup-")).first, "Restore")
    expect(dialog).to_contain_text("Use the command below.")
    expect(dialog.get_by_role("button", name="Restore")).to_be_disabled()
    press(dialog, "Cancel")

    press(page, "Fail over")
    expect(dialog).to_contain_text("Fail over from node1")
    press(dialog, "Cancel")
    expect(editor.get_by_role("button", name="Fail over")).to_have_count(0)
    visit(page, "")
    expect(page.get_by_role("button", name="Fail over from node1")).to_be_visible()
    look(page, "first-page-unreachable")
    press(page, "Fail over from node1")
    expect(dialog).to_contain_text(f"{MARKUP}: what was written since then is lost")
    expect(dialog.get_by_role("button", name="Fail over")).to_be_disabled()
    dialog.get_by_label("node1 is switched off").check()
    look(page, "failover-plan")
    press(dialog, "Fail over")
    expect(dialog).to_contain_text("The cluster goes on without node1.")
    expect(dialog.get_by_role("checkbox")).to_have_count(0)
    look(page, "failed-over")
    assert in_web(two[1], "cat /data/page") == "second"
    press(dialog, "Close")
    expect(page.get_by_role("button", name="Fail over")).to_have_count(0)
    look(page, "after-failover")
