"""`status`, `why`, `data` and `project dismiss` on a site with Compose projects."""

import json
import re
import time
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from edgek.api.apps import Deployment
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_PROJECT, COMPOSE_SERVICE
from edgek.cli.cluster import stranded
from edgek.cli.output import project_page, status_page
from edgek.cluster.store.api import PutStatus
from edgek.controllers.runtime.writes import edit
from edgek.controllers.storage.stranded import by_removal
from edgek.util.classes import evolve
from tests.support.benches import controllerkit
from tests.support.objects import storagekit as kit
from tests.support.objects.verdicts import container
from tests.support.server.command import Edgek
from tests.support.server.rolekit import workload
from tests.support.server.serverkit import serving
from tests.unit.status.behaviours.delivered.case import applied
from tests.unit.status.behaviours.delivered.cases_protection import app, schedule

STATUS = "/apis/edgek.dev/v1/status"


@pytest.fixture
def site(monkeypatch):
    # A dismissal has the real time, which must be later than the volumes.
    monkeypatch.setattr(controllerkit, "START", time.time() - 3600)
    cluster = kit.three_nodes()
    for name in ("blog", "wiki"):
        meta = {"namespace": name, "labels": {COMPOSE_PROJECT: name, COMPOSE_SERVICE: "web"}}
        cluster.advance(5)
        docs = kit.manifest("Namespace", name), kit.claim_yaml("db", meta), app("db", meta=meta)
        applied(*docs)(cluster)
        cluster.run_pod(*cluster.snapshot.list(Pod, name))
    cluster.settle()
    return cluster


@asynccontextmanager
async def commands(site, home):
    async with serving(store=site.store, now=lambda: site.now) as world:
        yield Edgek(world, home)


async def get(edgek, path):
    return (await (await edgek.world.client()).ask("GET", path)).json()


def break_blog(site):
    (pod,) = site.snapshot.list(Pod, "blog")
    site.run_pod(pod, ready=False)
    container(site, pod, waiting="ImagePullBackOff", message="not found")


async def test_status_opens_with_the_projects_and_can_show_one(site, tmp_path):
    break_blog(site)
    async with commands(site, tmp_path) as edgek:
        top, _, figures = (await edgek("status")).partition("\nNode:")
        rows = [line.split()[:2] for line in top.splitlines()[:3]]
        assert rows == [["PROJECT", "STATE"], ["blog", "Failing"], ["wiki", "Running"]]
        assert top.count("Next: ") == 1
        assert "1 problem, listed above" in figures
        assert "remedy" not in figures
        wiki = await edgek("status", "-n", "wiki")
        assert await edgek("status", "wiki") == wiki
        assert "either" in await edgek("status", "wiki", "-n", "blog", code=2)
        assert "blog" not in wiki
        assert "1 problem elsewhere" in wiki
        assert "everything is shown" in await edgek("status", "-n", "nope")


async def test_a_project_of_manifests_is_running_only_while_its_pods_work(site, tmp_path):
    async def states():
        async with commands(site, tmp_path) as edgek:
            pages = await edgek("project", "list"), await edgek("why", "lab")
        return {re.search(r"^lab +(\w+)", page, re.MULTILINE)[1] for page in pages}

    applied(kit.manifest("Namespace", "lab"), json.dumps(workload("Deployment", "web", "lab")))(
        site
    )
    assert await states() == {"Starting"}
    (pod,) = site.snapshot.list(Pod, "lab")
    site.run_pod(pod)
    site.settle()
    assert await states() == {"Running"}
    site.run_pod(pod, ready=False)
    container(site, pod, restarts=3, code=1, waiting="CrashLoopBackOff")
    assert await states() == {"Failing"}


async def test_a_service_that_is_scaled_down_is_not_said_to_stop(site, tmp_path):
    labels = {"app": "more", COMPOSE_PROJECT: "blog", COMPOSE_SERVICE: "c"}
    more = workload("Deployment", "more", "blog")
    more["metadata"]["labels"] = more["spec"]["template"]["metadata"]["labels"] = labels
    for replicas in (2, 1):
        more["spec"]["replicas"] = replicas
        applied(json.dumps(more))(site)
        for pod in site.snapshot.list(Pod, "blog") if replicas == 2 else ():
            site.run_pod(pod)
        site.settle()
    async with commands(site, tmp_path) as edgek:
        assert "Service c of blog is stopping one of its containers" in await edgek("why", "blog")


async def test_released_commands_and_agents_keep_their_page(site, tmp_path):
    break_blog(site)
    async with commands(site, tmp_path) as edgek:
        report = await get(edgek, STATUS)
        blog, _ = (await get(edgek, "/apis/edgek.dev/v1/projects"))["items"]
    assert "projects" not in report
    del report["causes"][0]["message"]
    page = status_page.lines(report)
    assert page[3].startswith("Unsettled  deployment.apps/web -n blog")
    assert page[3] in project_page.of_one(blog, report, with_choices=True)


async def test_why_and_data_find_the_project_of_the_folder(site, tmp_path, monkeypatch):
    (tmp_path / "blog").mkdir()
    (tmp_path / "blog/compose.yaml").touch()
    applied(kit.claim_yaml("db"))(site)
    async with commands(site, tmp_path) as edgek:
        monkeypatch.chdir(tmp_path)
        assert "name a project" in await edgek("why", code=2)
        monkeypatch.chdir("blog")
        assert "Nothing needs doing for blog" in await edgek("why")
        assert (await edgek("data")).splitlines()[1].split()[:3] == ["volume", "db", "web"]
        (place,) = json.loads(await edgek("data", "wiki", "-o", "json"))["items"]
        assert place["namespace"] == "wiki"
        assert "add -n blog" in await edgek("data", "--waive", "db")
        assert not site.store.list("WorkloadPolicy", "blog").docs


async def test_a_relative_path_means_the_project_of_the_folder(site, tmp_path, monkeypatch):
    (tmp_path / "blog").mkdir()
    (tmp_path / "blog/compose.yaml").touch()
    applied(kit.claim_yaml("db"))(site)
    async with commands(site, tmp_path) as edgek:
        monkeypatch.chdir(tmp_path / "blog")
        (place,) = json.loads(await edgek("data", "-o", "json"))["items"]
        (tmp_path / "blog/media").symlink_to(place["path"])
        assert "leave out db/films" in await edgek("data", "--leave-out", "./media/films")
        await edgek("data", "--include", "./media/films")
        assert "whole place" in await edgek("data", "--waive", "./media/films", code=1)
        assert "waives db" in await edgek("data", "--waive", "./media")
        assert site.store.list("WorkloadPolicy", "blog").docs
        assert not site.store.list("WorkloadPolicy", "default").docs


async def test_the_next_step_after_a_guessed_rename_overwrites_nothing(site, tmp_path):
    site.delete(Deployment, "web", "blog")
    site.serve()
    async with commands(site, tmp_path) as edgek:
        page = await edgek("status")
        assert "--replace" not in page
        assert "volume import wiki/db - --replace" in await edgek("why", "blog")
        step = re.search("Next: .*?`edgek (.*?)`", page)[1].split()
        assert "Would dismiss" in await edgek(*step, "--dry-run")
        assert "Dismissed: Nothing uses the volume db of blog" in await edgek(*step)
        assert "renamed" not in await edgek("status")


def crash_blog(site, ready, **state):
    (pod,) = site.snapshot.list(Pod, "blog")
    labels = {**pod.metadata.labels, COMPOSE_SERVICE: "web"}
    site.commit(*edit(pod, evolve(pod, metadata=evolve(pod.metadata, labels=labels))))
    site.run_pod(pod, ready=ready)
    container(site, pod, restarts=3, code=1, ready=ready, **state)


async def test_a_dismissal_says_that_a_service_still_crashes(site, tmp_path):
    crash_blog(site, ready=False, waiting="CrashLoopBackOff")
    async with commands(site, tmp_path) as edgek:
        for flags in (["--dry-run"], []):
            said = await edgek("project", "dismiss", "blog", *flags)
            assert re.match("Still wrong: Service .* of blog keeps crashing", said)
        assert "Next: " in await edgek(*re.search("`edgek (.*?)`", said)[1].split())
        plan = await get(edgek, "/apis/edgek.dev/v1/dashboard/projects/blog/dismissal")
        assert not plan["requests"]


async def test_a_crash_loop_that_is_over_is_dismissed(site, tmp_path):
    crash_blog(site, ready=True, up_s=1)
    async with commands(site, tmp_path) as edgek:
        said = await edgek("project", "dismiss", "blog")
    assert re.match("Dismissed: Service .* of blog keeps crashing", said)
    assert "Still wrong" not in said


async def test_a_failed_backup_is_not_called_scheduled(site, tmp_path):
    applied(schedule())(site)
    async with commands(site, tmp_path) as edgek:
        assert "all with scheduled backups" in str(status_page.lines(await get(edgek, STATUS)))
        (nightly,) = site.snapshot.list(BackupSchedule)
        failed = {"problems": ["it is full"], "observedGeneration": nightly.metadata.generation}
        await site.store.commit([PutStatus(nightly.key, failed)])
        await edgek.world.cache.wait_revision(site.store.revision())
        assert "has not succeeded" in str(status_page.lines(await get(edgek, STATUS)))


async def test_a_purge_names_only_the_data_that_it_deletes(site, tmp_path, monkeypatch):
    volume = kit.volumes(site)[0]
    answer = {"node": volume.node(), **by_removal(volume.node(), site.snapshot)}
    monkeypatch.setattr(stranded.cluster, "get", lambda *_: answer)
    async with commands(site, tmp_path) as edgek:
        monkeypatch.setenv("EDGEK_SOCKET", str(edgek.world.config.socket))
        assert await trio.to_thread.run_sync(stranded.of_this_host, Path(volume.path()).parent)
        assert not await trio.to_thread.run_sync(stranded.of_this_host, tmp_path)


async def test_why_knows_a_service_and_a_mistyped_project(site, tmp_path, monkeypatch):
    (web,) = site.snapshot.list(Deployment, "blog")
    meta = {"namespace": "blog", "labels": dict(web.metadata.labels)}
    applied(kit.manifest("Service", "web", meta=meta, spec={"ports": [{"port": 80}]}))(site)
    async with commands(site, tmp_path) as edgek:
        assert 'there is no project "blgo"' in await edgek("why", "blgo", code=1)
        assert "blog" in await edgek("project", "list")
        assert 'pods "blgo" not found' in await edgek("why", "blgo", "-n", "blog", code=1)
        assert "Nothing needs doing for blog" in await edgek("why", "blog", "web")
        assert "Nothing needs doing for blog" in await edgek("why", "web", "-n", "blog")
        (tmp_path / "compose.yaml").write_text("name: blog")
        monkeypatch.chdir(tmp_path)
        assert "Nothing needs doing for blog" in await edgek("why", "web")


async def test_data_and_dismiss_say_when_they_find_nothing(site, tmp_path):
    async with commands(site, tmp_path) as edgek:
        assert 'there is no project "blgo"' in await edgek("data", "blgo", code=1)
        for words in (["data"], ["project", "dismiss", "blog"]):
            step = re.search("`edgek (.*?)`", await edgek(*words))[1]
            assert "blog" in await edgek(*step.split())


async def test_causes_that_read_the_same_are_printed_once(site, tmp_path):
    break_blog(site)
    async with commands(site, tmp_path) as edgek:
        report = await get(edgek, f"{STATUS}?projects=true")
    report["causes"] *= 2
    for page in (status_page.lines(report), project_page.of_one(report["projects"][0], report)):
        assert str(page).count("Next: ") == 1


async def test_a_running_project_names_its_stopped_services(site, tmp_path):
    db = workload("Deployment", "db", "blog")
    db["metadata"]["labels"] = {COMPOSE_PROJECT: "blog", COMPOSE_SERVICE: "db"}
    db["spec"]["replicas"] = 0
    applied(json.dumps(db))(site)
    async with commands(site, tmp_path) as edgek:
        assert "Running (db stopped)" in await edgek("why", "blog")


async def test_update_takes_a_project_and_decides_only_about_a_service(site, tmp_path):
    async with commands(site, tmp_path) as edgek:
        assert 'there is no project "blgo"' in await edgek("update", "blgo", code=1)
        assert "-n PROJECT SERVICE" in await edgek("update", "blog", "--accept", code=2)
        accept = "update", "-n", "blog", "web", "--accept"
        await edgek(*accept, "--dry-run", code=2)
        assert "service web has no update on probation" in await edgek(*accept, code=1)
