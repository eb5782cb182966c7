"""What the first page and a project's page say in Chromium, to each role and in another zone."""

import json
import re
import time
from contextlib import suppress

import pytest
import trio
from playwright.sync_api import expect

from edgek.api import event_facts as facts
from edgek.api.apps import Deployment
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_PROJECT, COMPOSE_SERVICE
from edgek.api.stored import digests
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.journal.occurrence import Gap, GapCause, Subject
from edgek.controllers.runtime.writes import edit
from edgek.images.tags.checks import Checker
from edgek.images.tags.registry import Registries
from tests.e2e.harness.dashboard import MARKUP, PHONE, look, region
from tests.integration.server.dashboard.harness import open_tab, press, serving_agent
from tests.support.benches import controllerkit
from tests.support.browser import CHROMIUM
from tests.support.objects import storagekit as kit
from tests.support.objects.verdicts import container
from tests.support.occurrences import COLLECTOR, at, bad_night
from tests.support.pods.registry import Registry
from tests.support.server import rolekit
from tests.support.server.rolekit import NATIVE, binding, doc, path, workload
from tests.support.server.serverkit import FakePodIO
from tests.unit.status.behaviours.delivered.case import applied
from tests.unit.status.behaviours.delivered.cases_protection import app

pytestmark = [
    pytest.mark.long,
    pytest.mark.netns,
    pytest.mark.skipif(not CHROMIUM, reason="needs chromium (scripts/test installs it)"),
]
expect.set_options(timeout=60_000)
LONG = "temperature-and-humidity-collector-of-the-north-wing"
ELSEWHERE = {"nodeName": "n2"}  # Only the projects with data are on n1.


class NamedLogs(FakePodIO):
    async def logs(self, pod, container, **options):
        yield f"2027-01-01T00:00:00.000000000Z this is {pod.metadata.name}\n".encode()
        await trio.sleep_forever()


class Door:
    """A socket before the agent's. It can be closed, and can act as a user, as --as does."""

    def __init__(self, agent, socket):
        self.agent, self.socket, self.user = agent, socket, ""
        self.link = socket.with_name("link")
        agent.run(agent.world.nursery.start, self._serve)
        self.link.symlink_to(socket)

    async def _serve(self, task_status):
        listener = trio.socket.socket(trio.socket.AF_UNIX)
        await listener.bind(str(self.socket))
        listener.listen()
        listeners = [trio.SocketListener(listener)]
        await trio.serve_listeners(self._relay, listeners, task_status=task_status)

    async def _relay(self, client):
        async def copy(source, sink):
            with suppress(trio.BrokenResourceError):
                async for data in source:
                    await sink.send_all(data)
            both.cancel_scope.cancel()

        server = await trio.open_unix_socket(self.agent.world.config.socket)
        async with client, server, trio.open_nursery() as both:
            start = await client.receive_some()  # Each connection carries one request.
            header = f"\r\nimpersonate-user: {self.user}" * bool(self.user)
            await server.send_all(start.replace(b"\r\n", f"{header}\r\n".encode(), 1))
            both.start_soon(copy, client, server)
            await copy(server, client)


def run_project(site, name, *documents):
    texts = (it if isinstance(it, str) else json.dumps(it) for it in documents)
    applied(kit.manifest("Namespace", name), *texts)(site)
    for pod in site.snapshot.list(Pod, name):
        site.run_pod(pod)
    site.settle()


def deployment(name, project, replicas=1, **spec):
    made = workload("Deployment", name, project, **ELSEWHERE, **spec)
    made["spec"]["replicas"] = replicas
    return made


def build(site):
    run_project(site, "lab", deployment("crasher", "lab"), deployment("other", "lab"))
    crasher = min(site.snapshot.list(Pod, "lab"), key=lambda pod: pod.key)
    site.run_pod(crasher, ready=False)
    container(site, crasher, restarts=3, code=1, waiting="CrashLoopBackOff")
    run_project(site, "shrunk", deployment("web", "shrunk", replicas=2))
    applied(json.dumps(deployment("web", "shrunk")))(site)
    run_project(site, LONG, deployment(LONG, LONG))
    port = {"ports": [{"containerPort": 80, "hostPort": 8080}]}
    run_project(site, "ported", deployment("web", "ported", container=port))
    compose = {COMPOSE_PROJECT: "blog", COMPOSE_SERVICE: "web"}
    for name, labels in ("blog", compose), ("wiki", {}), ("notes", {}):
        meta = {"namespace": name, "labels": labels}
        run_project(site, name, kit.claim_yaml("db", meta), app("db", meta=meta))


@pytest.fixture(scope="module")
def registry():
    with Registry(bytes(10_240), "web:old", "web:1") as made:
        yield made


@pytest.fixture(scope="module")
def night():
    made = bad_night()
    made.change("08:40", user=f"{MARKUP}\u202e", fields="env")
    made.exit("08:50", "cellar", 3, Subject("Job", "shop", "fit", "j1"), name="fit-1")
    made.of_host("08:55", "n3", facts.DISK_FULL)
    made.gaps.append(Gap(host="roof", cause=GapCause.NO_ANSWER, since=at("08:00")))
    made.asked_since = []
    return made


@pytest.fixture(scope="module")
def agent(registry, night, tmp_path_factory):
    async def past(namespace, since):
        night.asked_since.append(site.now - since)
        return await night.gather(namespace, 0)

    def checker():
        return Checker(made.world.cache, made.world.store, "n1", Registries(folder), time.time)

    folder = tmp_path_factory.mktemp("containers")
    (folder / "registries.conf").write_text(registry.settings())
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(controllerkit, "START", time.time() - 60)
        site = kit.three_nodes()
        build(site)
    options = {"store": site.store, "now": lambda: site.now, "pod_io": NamedLogs(), "tags": checker}
    with serving_agent(past=past, **options) as made:
        made.put(binding("ed", "edit", "ported"))
        yield made


@pytest.fixture(scope="module")
def door(agent):
    return Door(agent, agent.world.config.socket.with_name("door"))


@pytest.fixture(scope="module")
def tab(door):
    with open_tab("projects", door.link, timezone_id="Asia/Tokyo", locale="en-GB") as page:
        yield page


@pytest.fixture
def visit(page, door):
    """Load a page anew, as the administrator or as a user."""

    def load(route, user=""):
        door.user = user
        page.goto(f"{page.url.partition('#')[0]}#/{route}")
        page.reload()
        expect(page.get_by_role("banner")).to_contain_text(re.compile(f"{user} on n1.*Live"))

    return load


def card(page, name):
    return page.get_by_role("article", name=f"Project {name}", exact=True)


def test_the_first_page_has_a_verdict_and_manifests_that_crash_are_failing(page, visit):
    visit("")
    expect(card(page, "lab").locator(".badge")).to_have_text(["Failing", "1 problem"])
    expect(card(page, "lab").get_by_text("Failing")).to_have_class("badge bad")
    expect(card(page, "ported").locator(".badge")).to_have_text(["Running"])
    verdict = region(page, "Verdict")
    expect(verdict.get_by_role("heading")).to_have_text("Unsettled")
    expect(verdict.get_by_role("link")).to_contain_text("1 problem")
    look(page, "first-page")


def test_a_problems_logs_are_those_of_its_workload(page, visit):
    visit("projects/lab")
    expect(page.get_by_role("log")).to_contain_text("this is other-")
    visit("")
    press(card(page, "lab"), "Logs")
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("log")).to_contain_text("this is crasher-")
    page.wait_for_timeout(300)  # Another pod's line would arrive with the first.
    assert "other-" not in dialog.inner_text()


def test_a_scale_down_says_that_a_pod_is_being_deleted(page, visit):
    said = re.compile(r"Pod\s+web-[\w-]+: being deleted")
    visit("")
    expect(card(page, "shrunk")).to_contain_text(said)
    expect(card(page, "shrunk").locator(".badge")).to_have_text(["Running"])
    visit("overview")
    expect(region(page, "Verdict")).to_contain_text(said)


def test_a_dead_host_is_a_problem_of_each_project_with_data_there(page, visit, agent):
    async def present(away):
        agent.world.cache.present(NodeLiveness(away=away))

    agent.run(present, {"n1": Away(time.time() - 3600)})
    try:
        visit("")
        for name in ("blog", "wiki", "notes"):
            expect(card(page, name).locator(".row .badge")).to_have_text(
                ["Unreachable", "1 problem"]
            )
        expect(card(page, "ported").locator(".badge")).to_have_text(["Running"])
        expect(page.get_by_text("Host n1 is away")).to_have_count(1)
    finally:
        agent.run(present, {})


def test_a_double_click_on_review_changes_only_reviews(page, visit, agent):
    agent.put(settings := doc("ConfigMap", "settings", data={"a": "old"}))
    visit("object/configmaps/shop/settings")
    press(page, "Edit")
    dialog = page.get_by_role("dialog")
    area, changes = dialog.get_by_role("textbox"), region(dialog, "Changes")
    area.fill(area.input_value().replace("a: old", "a: new"))
    for share in (0.1, 0.9):  # Close and Save come to lie there.
        box = dialog.get_by_role("button", name="Review changes").bounding_box()
        page.mouse.move(box["x"] + box["width"] * share, box["y"] + box["height"] / 2)
        for clicks in (1, 2):
            page.mouse.down(click_count=clicks)
            page.mouse.up(click_count=clicks)
            expect(changes).to_contain_text("a: new")
        press(dialog, "Back")
    assert agent.ask("GET", path(settings))["data"] == {"a": "old"}
    press(dialog, "Review changes")
    press(dialog, "Save")
    expect(dialog).to_be_hidden()
    assert agent.ask("GET", path(settings))["data"] == {"a": "new"}


def test_a_long_name_leaves_room_for_the_rest_of_its_card(page, visit):
    visit("")
    own, plain = card(page, LONG), card(page, "ported")
    expect(own.get_by_role("definition")).to_have_text("app:1")
    image, usual = (it.get_by_title("app:1").bounding_box() for it in (own, plain))
    assert image["height"] == usual["height"]
    name, state = own.get_by_role("heading").bounding_box(), own.locator(".badge").bounding_box()
    assert name["x"] + name["width"] <= state["x"]
    assert own.evaluate("(it) => it.scrollWidth <= it.clientWidth")


def test_an_editor_is_told_why_a_project_with_a_port_has_no_buttons(page, visit):
    for route in ("", "projects/ported"):
        visit(route, "ed")
        actions = page.get_by_role("group", name="Actions on ported")
        expect(actions).to_contain_text(re.compile("Only an administrator .* web, .*hostPort"))
        expect(actions.get_by_role("button")).to_have_count(0)
    visit("projects/ported")
    expect(actions).to_have_text("RestartStop")


def test_a_restore_point_is_shown_in_local_time_only(page, visit):
    point = {"name": "point-20260301-180000-abcd", "takenAt": "2026-03-01T18:00:00Z"}
    point |= {"reason": "Manual", "versions": [], "nodes": ["n1"], "sizeBytes": 1, "lacks": []}
    point["problem"] = "the project went back to its data of 2026-03-01 18:00:00 UTC"
    history = {"items": [point], "otherItems": [], "restores": []}
    page.route("**/history?*", lambda route: route.fulfill(json=history))
    visit("projects/wiki")
    points = region(page, "Restore points")
    expect(points).to_contain_text(re.compile("2 March 2026.*03:00:00.*02/03/2026, 03:00:00"))
    assert not re.search("18:?00|UTC", points.inner_text())
    page.unroute("**/history?*")


def test_while_the_agent_is_down_a_page_says_so_and_then_gives_way(page, visit, door):
    visit("projects/lab")
    door.link.unlink()
    try:
        page.reload()
        expect(page.get_by_role("heading")).to_have_text("The agent does not answer")
    finally:
        door.link.symlink_to(door.socket)
    expect(page.get_by_role("heading", level=1)).to_have_text("lab")


def test_a_viewer_cannot_take_the_update_that_a_registry_offers(page, visit, agent, registry):
    image, old = f"{registry.address}/web:1", registry.digest("web:old")
    web = workload("Deployment", "web", container={"image": image})
    agent.put(web)

    async def stored():
        await agent.world.cache.wait_revision(agent.world.store.revision())
        return agent.world.cache.snapshot.get(Deployment, "shop", "web")

    pulled = digests.with_record(agent.run(stored), digests.Digests(first={image: [old]}), "n1")
    agent.run(agent.world.store.commit, edit(agent.run(stored), pulled))
    updates = region(page, "Newer images")
    visit("projects/shop", "ed")
    press(updates, "Check now")
    expect(updates.get_by_role("button", name="Update shop")).to_be_visible()

    visit("projects/shop", "vera")
    expect(updates.get_by_role("row", name="web")).to_contain_text("Offered")
    take = """async (path) => (await import("./session.js"))
      .request("POST", path).then(() => 200, (error) => error.status)"""
    assert page.evaluate(take, f"{NATIVE}/updates/take?namespace=shop") == 403
    expect(updates.get_by_role("button")).to_have_count(0)
    assert not digests.is_taken(agent.run(stored))

    visit("projects/shop", "ed")
    press(updates, "Update shop")
    press(page.get_by_role("dialog"), "Update")
    expect(page.get_by_role("dialog")).to_be_hidden()
    assert digests.of(agent.run(stored)) == {image: registry.digest("web:1")}


def test_a_workloads_timeline_is_in_local_time_and_says_what_is_missing(page, visit, agent, night):
    agent.put(workload("Deployment", "collector"))
    agent.put(rolekit.pod("collector-3", nodeName="n1"))  # Only a log that exists is offered.
    uid = agent.world.store.get(ObjectKey("Pod", "shop", "collector-3"))["metadata"]["uid"]
    ended = {"owner": COLLECTOR, "container": "c", "exit_code": 5, "run": 0}
    night.add("08:56", "n1", Subject("Pod", "shop", "collector-3", uid), facts.EXITED, **ended)
    visit("object/deployments/shop/collector")
    timeline = region(page, "Timeline")
    entries = timeline.get_by_role("listitem")
    # Tokyo is nine hours ahead of UTC.
    expected = (
        "11:58:00.*attic.*[Dd]isk",
        "12:00:00.*attic.*exited with code 28, and again 4 times until .*12:06:00",
        "12:40:00.*attic",
        "12:41:00.*moved from attic to cellar",
        "16:12:00.*attic",
        "17:30:00.*cellar.*root changed the image",
        f"17:40:00.*{re.escape(MARKUP)}",
        "17:56:00.*n1.*exited with code 5",
    )
    expect(entries).to_have_text(list(map(re.compile, expected)))
    assert "\u202e" not in timeline.text_content()
    expect(timeline).to_contain_text(re.compile("Missing from .*17:00:00: .*roof"))
    expect(timeline.locator("code")).to_have_text("edgek logs -n shop collector-3 -c c")
    look(page, "timeline")

    assert night.asked_since[-1] == 86_400
    with page.expect_response(re.compile("/timeline/.*=604800")):
        timeline.get_by_label("Period").select_option(label="The last week")
    assert night.asked_since[-1] == 7 * 86_400
    size = page.viewport_size
    page.set_viewport_size(PHONE)
    expect(entries).to_have_count(len(expected))
    look(page, "timeline-phone")
    page.set_viewport_size(size)

    night.change("08:58", image="collector:5")
    agent.put(workload("Deployment", "collector", container={"image": "collector:5"}))
    expect(entries.last).to_contain_text("to collector:5")


def test_a_project_a_job_and_a_host_have_their_own_timelines(page, visit, agent):
    agent.put(workload("Job", "fit"))
    timeline = region(page, "Timeline")
    for route, own, other in (
        ("object/jobs/shop/fit", "exited with code 3", "collector"),
        ("object/nodes/-/n3", "17:55:00", "exited"),
        ("projects/shop", "exited with code 28", "n3"),
    ):
        visit(route)
        expect(timeline).to_contain_text(own)
        expect(timeline).not_to_contain_text(other)
    visit("projects/shop", "vera")
    expect(timeline).to_contain_text(re.compile("code 28.*Missing: .* your role does not cover"))
    expect(timeline).not_to_contain_text("11:58:00")
