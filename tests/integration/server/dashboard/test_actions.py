"""The page's actions in headless Chromium, against a real API server over a store in memory."""

import json
import re
import time

import pytest
import trio
from playwright.sync_api import expect

from edgek.api.kinds.job import Job
from edgek.api.machinery.times import epoch_to_wire
from edgek.api.meta import ObjectKey
from edgek.api.results import COPIED, job_folder
from edgek.cluster.store.api import Bind, PutStatus, Replace
from edgek.controllers.jobs import job as job_controller
from edgek.controllers.runtime import task as runtime
from edgek.controllers.storage.losses import Loss, marks
from edgek.status.settledness.fields import record_scaling
from tests.integration.server.dashboard.harness import open_tab, press, serving_agent
from tests.support.browser import CHROMIUM
from tests.support.cluster.peerkit import until
from tests.support.objects.jobkit import results_doc
from tests.support.server.rolekit import SIZE, autoscaler, doc, path, pod, workload
from tests.support.server.serverkit import FakePodIO
from tests.support.storage.offsitekit import writer

pytestmark = [
    pytest.mark.long,
    pytest.mark.netns,
    pytest.mark.skipif(not CHROMIUM, reason="needs chromium (scripts/test installs it)"),
]
expect.set_options(timeout=60_000)
RUNNING = {"phase": "Running", "containerStatuses": [{"name": "c", "state": {"running": {}}}]}


class EchoingShells(FakePodIO):
    async def exec(self, pod, container, argv, **options):
        program = "cat" if argv[0] == "sh" else "missing"
        return await super().exec(pod, container, [program], **options)


@pytest.fixture(scope="module")
def agent():
    with serving_agent(pod_io=EchoingShells()) as made:
        yield made


@pytest.fixture(scope="module")
def tab(agent):
    with open_tab("actions", agent.world.config.socket) as page:
        yield page


def begin(page, place, action, command):
    page.goto(f"{page.url.partition('#')[0]}#/object/{place}")
    expect(page.get_by_role("heading", level=1)).to_have_text(place.rpartition("/")[2])
    press(page, action)
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text(command)
    return dialog


def assert_fits_a_phone(page):
    size = page.viewport_size
    page.set_viewport_size({"width": 390, "height": 844})
    assert page.get_by_role("dialog").evaluate("(it) => it.scrollWidth <= it.clientWidth")
    expect(page.get_by_role("dialog").get_by_role("button").last).to_be_in_viewport(ratio=1)
    page.set_viewport_size(size)


def test_edit_with_an_error_a_diff_and_a_change_by_somebody_else(page, agent):
    web = workload("Deployment", "web")
    agent.put(web)
    dialog = begin(page, "deployments/shop/web", "Edit", "edgek edit deployment/web -n shop")
    area = dialog.get_by_role("textbox")
    text = area.input_value()
    area.fill(text.replace("image: app:1", "imagee: <b>app:2"))
    press(dialog, "Review changes")
    line = text[: text.index("image: app:1")].count("\n") + 1
    expect(dialog.get_by_role("alert")).to_contain_text(re.compile(f"Line {line} .*unknown field"))
    expect(dialog.locator(".lines .bad", has_text="imagee: <b>app:2")).to_be_in_viewport()
    assert_fits_a_phone(page)

    area.fill(text.replace("app:1", "app:2"))
    page.keyboard.press("Escape")
    expect(dialog).to_be_hidden()
    press(page, "Edit")
    expect(area).to_have_value(re.compile("app:2"))
    press(dialog, "Review changes")
    changes = dialog.get_by_role("region", name="Changes", exact=True)
    expect(changes.locator(".ok")).to_have_text(re.compile("image: app:2"))
    assert_fits_a_phone(page)

    agent.ask("PATCH", path(web), {"spec": {"replicas": 5}})
    press(dialog, "Save")
    expect(dialog.get_by_role("alert")).to_contain_text("Somebody else changed this Deployment")
    expect(dialog.get_by_role("region", name="Their changes")).to_contain_text("replicas: 5")
    assert "app:2" not in json.dumps(agent.ask("GET", path(web))["spec"])
    assert_fits_a_phone(page)
    press(dialog, "Merge and review")
    press(dialog, "Save")
    expect(dialog).to_be_hidden()
    spec = agent.ask("GET", path(web))["spec"]
    assert (spec["replicas"], spec["template"]["spec"]["containers"][0]["image"]) == (5, "app:2")


def test_a_secret_is_fetched_on_request_and_typed_text_outlasts_the_object(page, agent):
    asked = []
    page.on("request", lambda request: asked.append(request.url))
    dialog = begin(page, "secrets/shop/key", "Edit", "edgek edit secret/key -n shop")
    assert [url for url in asked if "reveal=true" in url or "/edit/" in url] == []
    press(dialog, "Show values and edit")
    area = dialog.get_by_role("textbox")
    area.fill(area.input_value().replace("aHVudGVyMg==", "bmV3"))
    agent.ask("DELETE", path(doc("Secret", "key")))
    expect(page.get_by_text("This Secret was deleted")).to_be_attached()
    press(dialog, "Review changes")
    expect(dialog.get_by_role("alert")).to_contain_text("not found")
    expect(area).to_have_value(re.compile("k: bmV3"))
    press(dialog, "Discard")
    press(dialog, "Close")


def test_a_shell_loads_on_demand_keeps_the_policy_and_ends_with_its_dialog(page, agent):
    agent.put(pod("box", nodeName="n1"))
    agent.commit(PutStatus(ObjectKey("Pod", "shop", "box"), RUNNING))
    assert not page.evaluate("performance.getEntries().some(({ name }) => /xterm/.test(name))")
    dialog = begin(page, "pods/shop/box", "Shell", "edgek exec -it box -n shop -c c -- sh")
    expect(dialog.get_by_role("status")).to_have_text("Connected")
    page.keyboard.insert_text("\x1b[38;2;0;255;0mtrue\x1b[32mgreen\x1b[0m <b>text")
    terminal = dialog.get_by_role("region", name="Terminal")
    expect(terminal).to_contain_text("<b>text")
    expect(terminal.get_by_text("true", exact=True)).to_have_css("color", "rgb(0, 255, 0)")
    expect(terminal.get_by_text("green", exact=True)).to_have_css("color", "rgb(78, 154, 6)")
    page.keyboard.press("Escape")  # It belongs to the program.
    assert_fits_a_phone(page)
    page.keyboard.press("Shift+Tab")
    expect(dialog.get_by_label("Program")).to_be_focused()
    dialog.get_by_label("Program").select_option("bash")
    expect(dialog.get_by_role("alert")).to_contain_text("no such program")
    dialog.get_by_label("Program").select_option("sh")
    expect(dialog.get_by_role("status")).to_have_text("Connected")
    press(dialog, "Close")
    sessions = agent.world.pod_io.sessions
    agent.run(until, lambda: [session.killed for session in sessions] == [True, True])
    assert sessions[0].sizes[0][0] > 80


def test_delete_a_pod(page, agent):
    agent.put(pod("lonely"))
    dialog = begin(page, "pods/shop/lonely", "Delete", "edgek delete pod/lonely -n shop")
    expect(dialog).to_contain_text("nothing replaces it")
    assert_fits_a_phone(page)
    press(dialog, "Delete")
    expect(dialog).to_be_hidden()
    assert agent.ask("GET", path(pod("lonely")))["reason"] == "NotFound"


def owned_by(agent, owner):
    stored = agent.ask("GET", path(owner))
    named = {field: stored["metadata"][field] for field in ("name", "uid")}
    ref = {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "controller": True, **named}
    return {"ownerReferences": [ref]}


def test_a_jobs_failed_pod_is_not_green_and_the_job_can_be_deleted(page, agent):
    job = workload("Job", "once")
    agent.put(job)
    agent.put(pod("once-a", meta=owned_by(agent, job), nodeName="n1"))
    agent.commit(PutStatus(ObjectKey("Pod", "shop", "once-a"), {"phase": "Failed"}))
    dialog = begin(page, "jobs/shop/once", "Delete", "edgek delete job/once -n shop")
    branch = page.locator(".tree .tree")
    expect(branch).to_contain_text("failed")
    expect(branch.locator(".mark")).to_have_class("mark muted")
    with page.expect_request(lambda request: request.method == "DELETE") as sent:
        press(dialog, "Delete")
    assert sent.value.post_data_json["propagationPolicy"] == "Background"
    expect(dialog).to_be_hidden()
    assert agent.ask("GET", path(job))["reason"] == "NotFound"


def test_a_crash_is_quoted_harmlessly_and_dismissed_on_its_workload(page, agent):
    owner = workload("StatefulSet", "db")
    agent.put(owner)
    meta = owned_by(agent, owner) | {"labels": {"app": "db"}}
    agent.put(pod("db-0", meta=meta, nodeName="n1"))
    for restarts in range(1, 4):
        at = epoch_to_wire(agent.it.context().now())
        ended = {"exitCode": 3, "message": "a\u202eb\x07", "startedAt": at, "finishedAt": at}
        container = {
            "name": "c",
            "restartCount": restarts,
            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": ended},
        }
        status = {"phase": "Running", "containerStatuses": [container]}
        agent.commit(PutStatus(ObjectKey("Pod", "shop", "db-0"), status))
    dialog = begin(page, "statefulsets/shop/db", "Dismiss", "edgek dismiss statefulset/db -n shop")
    expect(dialog.get_by_role("listitem")).to_contain_text(r"a\u202eb\x07")
    assert not {"\u202e", "\x07"} & set(page.locator("body").text_content())
    press(dialog, "Dismiss")
    expect(dialog).to_be_hidden()


def test_scale_shows_that_an_autoscaler_will_undo_it(page, agent):
    agent.put(workload("Deployment", "auto"), autoscaler("auto"))
    dialog = begin(page, "deployments/shop/auto", "Scale", "edgek scale deployment/auto")
    dialog.get_by_label("Replicas").fill("2")
    press(dialog, "Scale")
    expect(dialog.get_by_role("status")).to_contain_text("edgek rollout pause hpa/auto -n shop")
    press(dialog, "Close")


def test_run_a_cronjob_now(page, agent):
    agent.put(workload("CronJob", "dump"))
    dialog = begin(page, "cronjobs/shop/dump", "Run now", "--from cronjob/dump -n shop")
    press(dialog, "Run now")
    expect(page).to_have_url(re.compile("object/jobs/shop/dump-"))
    (job,) = agent.ask("GET", "/apis/batch/v1/namespaces/shop/jobs")["items"]
    assert job["metadata"]["annotations"]["cronjob.kubernetes.io/instantiate"] == "manual"
    assert job["metadata"]["ownerReferences"][0]["name"] == "dump"


def test_only_the_lost_writes_that_were_shown_are_accepted(page, agent):
    claim, key = doc("PersistentVolumeClaim", "data", spec=SIZE), ("shop", "data")
    agent.put(claim)

    def lose(cause):
        old = agent.world.store.get(ObjectKey("PersistentVolumeClaim", *key))
        known = old["metadata"].get("annotations", {})
        meta = {**old["metadata"], "annotations": known | marks(Loss(cause, 1.79e9, 1.79e9 + 60))}
        agent.commit(Replace(ObjectKey("PersistentVolumeClaim", *key), {**old, "metadata": meta}))

    def losses():
        return json.dumps(agent.ask("GET", path(claim))["metadata"]["annotations"]).count("/loss-")

    lose("its replica on node n2 was promoted")
    dialog = begin(page, "persistentvolumeclaims/shop/data", "Dismiss", "edgek dismiss persis")
    expect(dialog.get_by_role("listitem")).to_contain_text("its replica on node n2 was promoted")
    lose("its replica on node n3 was promoted")
    press(dialog, "Accept the loss")
    expect(dialog.get_by_role("alert")).to_contain_text("Another loss was recorded")
    expect(dialog.get_by_role("listitem")).to_have_count(2)
    assert losses() == 2
    assert_fits_a_phone(page)
    press(dialog, "Accept the loss")
    expect(page.get_by_role("button", name="Dismiss")).to_be_hidden()
    assert losses() == 0


def test_dismiss_an_oscillation(page, agent):
    target = workload("Deployment")
    agent.put(target, autoscaler())

    async def oscillate():
        await agent.world.cache.wait_revision(agent.world.store.revision())
        snapshot, now = agent.world.cache.snapshot, agent.it.context().now()
        scaler = snapshot.find(ObjectKey("HorizontalPodAutoscaler", "shop", "x"))
        for n, (old, new) in enumerate([(3, 1), (1, 3)] * 3):
            record_scaling(
                scaler, ObjectKey("Deployment", "shop", "x"), old, new, snapshot, now + n - 9
            )

    agent.run(oscillate)
    dialog = begin(page, "deployments/shop/x", "Dismiss", "edgek dismiss deployment/x -n shop")
    expect(dialog.get_by_role("listitem")).to_contain_text("oscillate")
    press(dialog, "Dismiss")
    expect(dialog).to_be_hidden()
    assert "edgek.dev/dismissed-at" in agent.ask("GET", path(target))["metadata"]["annotations"]


def test_data_is_listed_by_project_and_a_path_stays_text(page, agent):
    files = writer("/srv/<b>data", namespace="shop", nodeName="n1")
    waiver = {"targets": {"selector": {}}, "unprotected": ["/srv"]}
    agent.put(files, doc("WorkloadPolicy", "unprotected", spec=waiver))
    page.get_by_role("link", name="Data", exact=True).click()
    row = page.get_by_role("table", name="Data of shop").get_by_role("row", name="/srv/<b>data")
    expect(row).to_contain_text("folder, waived")


def test_the_last_backup_the_commit_and_the_expiry_are_shown(page, agent):
    backup = {"repository": "/mnt/b", "secretRef": {"name": "b"}}
    asked = {"secretName": "tls", "dnsNames": ["a.test"], "issuerRef": {"name": "a"}}
    old, far = "2020-01-01T00:00:00Z", "2099-06-15T00:00:00Z"
    for kind, spec, status, before, after in (
        ("BackupSchedule", backup, {"lastSuccessTime": old}, "Last backupNone", r"backup\d.* ago"),
        ("GitSource", {"url": "https://git.invalid/a"}, {"commit": "ab" * 20}, "None", "ab" * 6),
        ("Certificate", asked, {"notAfter": far}, "Not issued", r"Expires.*2099"),
    ):
        agent.put(made := doc(kind, spec=spec))
        key = ObjectKey(kind, made["metadata"].get("namespace", ""), "x")
        page.goto(f"{page.url.partition('#')[0]}#/object/{kind.lower()}s/{key.namespace or '-'}/x")
        expect(page.locator("dl.fields")).to_contain_text(before)
        agent.commit(PutStatus(key, status))
        expect(page.locator("dl.fields")).to_contain_text(re.compile(after))


def test_causes_that_read_the_same_are_shown_once(page):
    script = """async (causes) => {
      const base = document.querySelector("script[type=module][src]").src;
      const { distinct } = await import(new URL("views/project-actions.js", base));
      return distinct(causes).length;
    }"""
    said = {"db": "It is under way.", "web": "It is under way.", "job": "It has failed."}
    causes = [{"id": it, "message": {"service": it, "happened": said[it]}} for it in said]
    assert page.evaluate(script, [*causes, {"id": "a"}, {"id": "b"}]) == 4


def test_a_restart_with_a_refused_step_restarts_nothing(page, agent):
    def refuse(route):
        route.fulfill(status=403, json={"kind": "Status", "message": "not this one"})

    pair = [workload("Deployment", name, "pair") for name in ("db", "web")]
    agent.put(doc("Namespace", "pair"), *pair)
    page.goto(f"{page.url.partition('#')[0]}#/projects/pair")
    for refused in (f"**{path(it)}*" for it in pair):
        page.route(refused, refuse)
        press(page.get_by_role("group", name="Actions on pair"), "Restart")
        press(page.get_by_role("dialog"), "Restart")
        expect(page.get_by_role("dialog")).to_contain_text("not this one")
        page.keyboard.press("Escape")
        page.unroute(refused)
    assert "restartedAt" not in str([agent.ask("GET", path(it)) for it in pair])


def test_a_restart_of_a_compose_service_keeps_its_pod(page, agent):
    labels = {"app": "web", "edgek.dev/compose-service": "web"}
    web, its_set = workload("Deployment", "web", "kept"), workload("ReplicaSet", "web", "kept")
    agent.put(doc("Namespace", "kept"), web, its_set)
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "controller": True}
    owner["uid"] = agent.ask("GET", path(its_set))["metadata"]["uid"]
    one = pod("web-1", "kept", meta={"labels": labels, "ownerReferences": [owner]})
    agent.put(one)
    running = {"name": "c", "containerID": "podman://1", "state": {"running": {}}}
    agent.commit(
        PutStatus(ObjectKey("Pod", "kept", "web-1"), RUNNING | {"containerStatuses": [running]})
    )
    page.goto(f"{page.url.partition('#')[0]}#/projects/kept")
    press(page.get_by_role("group", name="Actions on kept"), "Restart")
    expect(page.get_by_role("dialog")).to_contain_text("These stop and start again")
    press(page.get_by_role("dialog"), "Restart")
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert "edgek.dev/stop" in agent.ask("GET", path(one))["metadata"]["annotations"]
    assert "restartedAt" not in str(agent.ask("GET", path(web)))


def test_a_jobs_page_follows_its_indexes_and_leads_to_its_results(page, agent):
    world = agent.world

    scope = trio.CancelScope()

    async def control(task_status):
        jobs = [job_controller.make(world.config.node_name)]
        with scope:
            await runtime.run(jobs, world.cache, world.store, time.time, task_status=task_status)

    def report(index, status):
        def find():
            found = (it["metadata"]["name"] for it in world.store.list("Pod", "default").docs)
            return next((name for name in found if name.startswith(f"fit-{index}-")), None)

        async def made():
            await until(find)
            return ObjectKey("Pod", "default", find())

        key = agent.run(made)
        agent.commit(Bind(key, world.config.node_name))
        agent.commit(PutStatus(key, status))

    def ended(phase, code):
        container = {"name": "c", "state": {"terminated": {"exitCode": code}}}
        copied = {"type": COPIED, "status": "True", "reason": phase}
        return {"phase": phase, "containerStatuses": [container], "conditions": [copied]}

    each = [f"--rate {n} '<b>x</b>'" for n in range(6)]
    agent.put(results_doc(name="fit", each=each, parallelism=6, backoffLimitPerIndex=0))
    agent.run(world.nursery.start, control)
    page.goto(f"{page.url.partition('#')[0]}#/object/jobs/default/fit")
    progress = page.get_by_role("region", name="Progress")
    expect(progress.get_by_role("definition").first).to_have_text("0 of 6")
    expect(progress.get_by_role("link")).to_have_count(0)

    for index, status in enumerate((ended("Succeeded", 0), ended("Failed", 3), RUNNING)):
        report(index, status)

    folder = job_folder(world.cache.snapshot.get(Job, "default", "fit"))
    terms = ["Succeeded", "Running", "Queued", "Failed", "Results"]
    expect(progress.get_by_role("term")).to_have_text(terms)
    values = ["1 of 6", "1", "3", "1 (1)", f"results:/{folder}"]
    expect(progress.get_by_role("definition")).to_have_text(values)
    expect(progress).to_contain_text("index 1 exited with code 3: edgek logs fit-1-")
    expect(progress).to_contain_text("1: --rate 1 '<b>x</b>'")
    progress.get_by_role("link").click()
    expect(page).to_have_url(re.compile(rf"#/volumes/default/results\?path={folder}$"))
    agent.token.run_sync_soon(scope.cancel)
