"""The dashboard in headless Chromium, against three real hosts.

The browser runs in the first host's network namespace. One tab stays open through all tests and is
never reloaded. The tests that take hosts away come last.
"""

from __future__ import annotations

import base64
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator

import pytest
from playwright.sync_api import Locator, Page, expect

from edgek.controllers.access.principal import SESSION_PREFIX
from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.dashboard import MARKUP, Observer, region, visit
from tests.e2e.harness.three_hosts import HELLO, Trio, config, members, pods, ready, supervisor_of
from tests.support.browser import CHROMIUM, chromium, login_link
from tests.support.polling import until
from tests.support.services.webhook import certificate

NAME = "browser"
PROCESSES = "cat /proc/[0-9]*/cmdline 2>/dev/null; true"
PASSWORD = "correct-horse-battery"
OBJECTS = f"""
apiVersion: v1
kind: Secret
metadata: {{name: login}}
stringData: {{password: {PASSWORD}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: notes}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: writer, annotations: {{note: "{MARKUP}"}}}}
spec:
  selector: {{matchLabels: {{app: writer}}}}
  template:
    metadata: {{labels: {{app: writer}}}}
    spec:
      nodeSelector: {{kubernetes.io/hostname: node1}}
      volumes: [{{name: data, persistentVolumeClaim: {{claimName: notes}}}}]
      containers:
        - name: main
          image: localhost/edgek-hello:1
          command: [sh, -c, 'echo "$TEXT" > "/data/$TEXT"; exec tail -f "/data/$TEXT"']
          env: [{{name: TEXT, value: "{MARKUP}"}}]
          volumeMounts: [{{name: data, mountPath: /data}}]
---
apiVersion: edgek.dev/v1
kind: Autoscaler
metadata: {{name: writer}}
spec:
  target: {{kind: Deployment, name: writer}}
  maxReplicas: 1
  sensors: [{{openConnections: {{service: hello, perReplica: 100}}}}]
"""
# Its containers fail once, and then keep running.
TALKER = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: talker}
spec:
  replicas: 2
  selector: {matchLabels: {app: talker}}
  template:
    metadata: {labels: {app: talker}}
    spec:
      terminationGracePeriodSeconds: 0
      volumes: [{name: data, emptyDir: {}}]
      containers:
        - name: main
          image: localhost/edgek-hello:1
          command:
            - sh
            - -c
            - mkdir /data/ran 2>/dev/null || { echo 'again (a+b)'; echo more; exec sleep 999; };
              printf first; exit 1
          volumeMounts: [{name: data, mountPath: /data}]
"""
PROJECT = """
name: blog
services:
  db: {image: "localhost/edgek-hello:1", scale: 2}
  web:
    image: localhost/edgek-hello:1
    ports: ["8099:8080"]
    depends_on: [db]
    x-edgek: {host: blog.example.org, tls: false}
  sick: {image: "localhost/edgek-hello:1", healthcheck: {test: "false"}}
"""
# Each view's address, and a text that it shows once it has its data.
VIEWS = {
    "overview": "3 of 3 ready",
    "workloads": "localhost/edgek-hello:1",
    "object/deployments/default/hello": "ScalingReplicaSet",
    "object/deployments/default/writer?tab=yaml": "kind: Deployment",
    "": "writer",
    "loops": "1 to 1 allowed",
    "services": "on node",
    "volumes": "Browse files",
    "volumes/default/notes": MARKUP,
    "events": "Scheduled",
    "object/nodes/-/node1": "Disks",
    "conflicts": "Conflicts",
}
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not CHROMIUM, reason="needs chromium (scripts/test installs it)"),
]


@pytest.fixture(scope="module")
def three() -> Iterator[Trio]:
    with hosts(3, NAME) as nodes:
        nodes[0].apply(f"{HELLO}---{OBJECTS}".replace("periodSeconds: 5", "periodSeconds: 1"))
        yield nodes


@pytest.fixture(scope="module")
def observer(three: Trio) -> Iterator[Observer]:
    with chromium(three[0].netns) as browser:
        yield Observer(browser)


@pytest.fixture(scope="module")
def link(three: Trio) -> Iterator[str]:
    with login_link([*three[0].prefix, "edgek"]) as link:
        yield link


@pytest.fixture(scope="module")
def tab(three: Trio, observer: Observer, link: str) -> Page:
    page = observer.profile(link).new_page()
    page.goto(link)
    three[0].settled()
    page.on("load", lambda _: observer.problems.append("the page was reloaded"))
    return page


@pytest.fixture
def page(tab: Page, observer: Observer, three: Trio) -> Iterator[Page]:
    """The shared tab, on the view of the hosts."""
    visit(tab, "overview")
    yield tab
    if tab.get_by_role("dialog").count():
        tab.keyboard.press("Escape")
    problems, observer.problems[:] = observer.problems[:], []
    assert problems == []


def follow(scope: Page | Locator, name: str) -> None:
    scope.get_by_role("link", name=name, exact=True).click()


def host(page: Page, name: str) -> Locator:
    return page.get_by_role("article", name=f"Host {name}")


def another_tab(page: Page, route: str) -> Page:
    """A tab that the page opens has its session."""
    with page.expect_popup() as opened:
        page.evaluate("(route) => void open(`#/${route}`)", route)
    return opened.value


def act(scope: Page | Locator, page: Page, verb: str, command: str) -> Locator:
    scope.get_by_role("button", name=verb, exact=True).click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_text(command, exact=True)).to_be_visible()
    dialog.get_by_role("button", name=verb, exact=True).click()
    return dialog


def tab_to(page: Page, target: Locator) -> None:
    expect(target).to_be_visible()
    for _ in range(50):
        if target.evaluate("(element) => element === document.activeElement"):
            return
        page.keyboard.press("Tab")
    raise AssertionError(f"the Tab key does not reach {target}")


def assert_stays_text(scope: Locator) -> None:
    expect(scope).to_contain_text(MARKUP)
    assert scope.locator("img, b").count() == 0


def rolled_out(node: Node, condition: Callable[[dict[str, str]], object]) -> None:
    node.edgek("rollout", "status", "deployment/hello")
    until(lambda: condition(ready(node)), "the pods are ready")


def test_the_login_link_works_once(page: Page, observer: Observer, link: str) -> None:
    expect(page.get_by_role("banner")).to_contain_text("on node1 Live")
    assert link.partition("login=")[2] not in page.url
    with observer.profile(link) as profile:
        second = profile.new_page()
        second.goto(link)
        expect(second.get_by_role("main")).to_contain_text("was already used")
        expect(second.get_by_role("article")).to_have_count(0)


def test_the_hosts_view_shows_the_verdict_and_what_runs_where(page: Page, three: Trio) -> None:
    expect(page.get_by_role("heading", name="Settled", exact=True)).to_be_visible()
    for node in three:
        expect(host(page, node.name)).to_contain_text("Ready")
        expect(host(page, node.name).get_by_role("meter", name="Memory used")).to_be_visible()
    expect(host(page, "node2")).to_contain_text("direct")
    placed = ready(three[0])
    assert len(placed) == 2
    for pod, node in placed.items():
        expect(host(page, node).get_by_role("link", name=pod)).to_be_visible()

    container = {"name": "main", "image": "localhost/edgek-hello:1"}
    spec = {"nodeSelector": {"kind": "none"}, "containers": [container]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "stuck"}, "spec": spec}
    three[1].apply(json.dumps(pod))
    expect(page.get_by_role("heading", name=re.compile("Unsettled|Settling"))).to_be_visible()
    reason = page.get_by_role("listitem").filter(has_text="Pod default/stuck")
    expect(reason).to_contain_text(re.compile("selector", re.IGNORECASE))
    three[1].edgek("delete", "pod", "stuck")
    expect(page.get_by_role("heading", name="Settled", exact=True)).to_be_visible()


def test_every_view_shows_the_servers_verdict_and_no_other(page: Page) -> None:
    """All is well in the cluster, but the status says otherwise, and its list is cut."""
    hello = {"kind": "Deployment", "namespace": "default", "name": "hello"}
    service, nobody = hello | {"kind": "Service"}, dict.fromkeys(hello, "")

    def cause(key: dict, state: str, reason: str, remedy: str = "", affects=()) -> dict:
        more = {"state": state, "reason": reason, "remedy": remedy, "affects": affects}
        return {**key, **more, "id": reason, "source": key, "sinceSeconds": 5}

    advice = {"now": "It has 0 ready pods.", "next": f"run `edgek {MARKUP}`.", "choices": ["Wait."]}
    status = {
        "settled": {"state": "Unsettled", "reason": "any"},
        "unsettled": [hello | {"state": "Unsettled", "reason": MARKUP}],
        "unsettledCount": 201,
        "causes": [
            cause(hello, "Unsettled", MARKUP, "run it, or wait", [service]) | {"advice": advice},
            cause(nobody, "Unsettled", "it is hidden"),
            cause(service, "Warning", "it will break", "mend it: edgek edit x; then wait"),
            cause(hello | {"name": "other"}, "Settling", "1 of 2 updated"),
        ],
    }

    def replace_status(socket) -> None:
        def relay(data: bytes) -> None:
            message = json.loads(data)
            socket.send(
                json.dumps(message | {"value": status}).encode() if "value" in message else data
            )

        socket.connect_to_server().on_message(relay)

    with another_tab(page, "overview") as other:
        other.route_web_socket(re.compile("/watch$"), replace_status)
        other.reload()
        main = other.get_by_role("main")
        problem, hidden = (
            other.get_by_role("list", name="2 problems").locator("> li").nth(n) for n in (0, 1)
        )
        assert_stays_text(problem)
        expect(problem.locator("code")).to_have_text(f"edgek {MARKUP}")
        expect(problem.get_by_role("link")).to_have_text(
            ["Deployment default/hello", "Service hello"]
        )
        expect(hidden.get_by_role("link")).to_have_count(0)
        expect(problem).to_contain_text(re.compile(r"It has 0 ready pods\.\s*Next"))
        expect(problem).not_to_contain_text("or wait")
        problem.get_by_text("Other choices").click()
        expect(problem.get_by_text("Wait.")).to_be_visible()
        expect(other.get_by_role("list", name="1 warning").locator("code")).to_have_text(
            "edgek edit x"
        )
        expect(other.get_by_role("list", name="1 change in progress")).to_contain_text("1 of 2")
        for route in ("overview", "services", "volumes", "loops", "workloads"):
            visit(other, route)
            expect(main).to_contain_text(VIEWS[route])
            expect(main).to_contain_text("Not listed")
            assert "Settled" not in main.inner_text(), route
        row = other.get_by_role("table", name="Workloads").get_by_role(
            "row", name="hello Unsettled"
        )
        expect(row).to_contain_text("2 of 2 ready")


def test_summaries_have_fields(page: Page, three: Trio, tmp_path) -> None:
    follow(page, min(ready(three[0])))
    expect(region(page, "Containers")).to_contain_text("localhost/edgek-hello:1")
    expect(region(page, "Containers")).to_contain_text("8080/TCP")
    expect(region(page, "Containers")).to_contain_text("iB used")
    visit(page, "object/nodes/-/node1")
    expect(region(page, "Disks")).to_contain_text(re.compile("iB1 volume"))

    def rule(host: str, path: str) -> dict:
        backend = {"service": {"name": "hello", "port": {"number": 80}}}
        return {
            "host": host,
            "http": {"paths": [{"path": path, "pathType": "Prefix", "backend": backend}]},
        }

    pem = certificate(tmp_path, "shop.example")[1]
    rules = [rule("shop.example", "/"), rule("plain.example", "/a:b"), rule("*.example", "/")]
    spec = {"rules": rules, "tls": [{"hosts": ["shop.example"], "secretName": "shop"}]}
    secret = {"apiVersion": "v1", "kind": "Secret", "stringData": {"tls.crt": pem}}
    ingress = {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "spec": spec}
    for each in (secret, ingress):
        three[0].apply(json.dumps(each | {"metadata": {"name": "shop"}}))
    try:
        visit(page, "object/ingresses/default/shop")
        expect(region(page, "Certificates")).to_contain_text(
            re.compile("shop.exampleSelf-signed.* in 2[34]h")
        )
        expect(region(page, "Routes")).to_contain_text("http://*.example/")
        links = region(page, "Routes").locator("a:not([href^='#'])").all()
        assert [link.get_attribute("href") for link in links] == [
            "https://shop.example/",
            "http://plain.example/a:b",
        ]
    finally:
        three[0].edgek("delete", "ingress,secret", "shop")


def test_all_events_can_be_filtered(page: Page) -> None:
    follow(page, "Events")
    table = page.get_by_role("table", name="Events")
    expect(table).to_contain_text("Scheduled")
    page.get_by_label("Kind").select_option("Deployment")
    expect(table).not_to_contain_text("Scheduled")
    expect(table).to_contain_text("Deployment default/hello")
    page.get_by_label("Filter").fill("writer scaling")
    expect(table.get_by_role("link")).to_have_text(["Deployment default/writer"])
    page.get_by_label("Type").select_option("Warning")
    expect(page.get_by_role("main")).to_contain_text("No event matches")


def test_a_workloads_logs_are_merged_searched_and_downloaded(page: Page, three: Trio) -> None:
    three[0].apply(TALKER)
    try:
        visit(page, "object/deployments/default/talker?tab=logs")
        lines = page.get_by_role("log").locator("div")
        expect(lines.filter(has_text="more")).to_have_count(2)
        names = sorted(
            pod["metadata"]["name"]
            for pod in three[0].json("get", "pods", "-l", "app=talker")["items"]
        )
        page.get_by_label("Search").fill("(A+b")
        expect(lines.locator("mark")).to_have_text(["(a+b", "(a+b"])
        with page.expect_download() as download:
            page.get_by_role("button", name="Download").click()
        saved = [line.split(" ", 1) for line in download.value.path().read_text().splitlines()]
        assert saved == sorted(saved)
        assert sorted(text for _, text in saved) == [f"{name} again (a+b)" for name in names]
        page.get_by_label("Search").fill("")
        page.get_by_label("Previous").check()
        expect(lines).to_have_text([re.compile(r"^talker-\S+ first$")] * 2)
    finally:
        three[0].edgek("delete", "deployment", "talker", "--cascade=foreground")


def test_an_object_has_its_tree_why_events_timeline_and_yaml(page: Page, three: Trio) -> None:
    pod, node = min(ready(three[0]).items())
    follow(page, pod)
    expect(region(page, "Why")).to_contain_text("It is Settled")
    expect(region(page, "Events")).to_contain_text("Scheduled")
    expect(region(page, "Timeline")).to_contain_text("Ready")
    follow(page, "YAML")
    expect(region(page, "YAML")).to_contain_text(f"nodeName: {node}")
    follow(page, "Summary")
    follow(region(page, "Owners and children"), "hello")
    expect(page.get_by_role("heading", name="hello", exact=True)).to_be_visible()
    for name in ready(three[0]):
        expect(region(page, "Owners and children").get_by_role("link", name=name)).to_be_visible()


def test_logs_are_followed_and_markup_stays_text(page: Page, three: Trio) -> None:
    visit(page, "object/deployments/default/writer?tab=yaml")
    assert_stays_text(region(page, "YAML"))
    follow(page, "Hosts")
    host(page, "node1").get_by_role("link", name="writer-").click()
    follow(page, "Logs")
    assert_stays_text(page.get_by_role("log"))
    three[0].edgek("exec", "deploy/writer", "--", "sh", "-c", 'echo later >> "/data/$TEXT"')
    expect(page.get_by_role("log")).to_contain_text("later")


def test_a_volume_shows_its_files_as_text(page: Page) -> None:
    follow(page, "Volumes")
    follow(page, "Browse files of notes")
    assert_stays_text(page.get_by_role("table", name="Files"))
    follow(page, MARKUP)
    assert_stays_text(page.get_by_label("Contents"))


def test_a_service_shows_its_endpoints(page: Page, three: Trio) -> None:
    follow(page, "Services")
    card = page.get_by_role("article").filter(has_text="hello")
    expect(card).to_contain_text(three[0].json("get", "service", "hello")["spec"]["clusterIP"])
    expect(card).to_contain_text("2 of 2 ready")
    for pod in pods(three[0]).values():
        expect(card.get_by_role("list", name="Endpoints")).to_contain_text(pod["status"]["podIP"])


def test_a_loop_is_plotted(page: Page) -> None:
    follow(page, "Loops")
    expect(page.get_by_role("img", name=re.compile("most recently 0.*target is"))).to_be_visible()
    canvas = page.get_by_role("img", name="Replicas: between 1 and 1").locator("canvas")
    has_colour = """(canvas) => canvas.getContext("2d").getImageData(0, 0, canvas.width,
        canvas.height).data.some((red, n, all) => n % 4 === 0 && all[n + 1] > red + 60)"""
    until(lambda: canvas.evaluate(has_colour), "the green line of the replicas is drawn")


def test_a_secrets_values_reach_the_browser_only_on_request(page: Page) -> None:
    frames: list[str] = []
    with another_tab(page, "conflicts") as other:
        # Playwright cannot read an answer that never ends, so the page keeps a copy of each.
        other.add_init_script("""
            const original = fetch;
            window.received = "";
            window.fetch = async (...args) => {
              const answer = await original(...args);
              answer.clone().body?.pipeThrough(new TextDecoderStream())
                .pipeTo(new WritableStream({ write: (text) => void (received += text) }))
                .catch(() => {});
              return answer;
            };""")
        other.on("websocket", lambda ws: ws.on("framereceived", lambda f: frames.append(str(f))))

        def has_arrived() -> bool:
            received = other.evaluate("received") + "".join(frames)
            return PASSWORD in received or base64.b64encode(PASSWORD.encode()).decode() in received

        other.reload()
        visit(other, "workloads?kind=secrets")
        follow(other, "login")
        expect(region(other, "Values")).to_contain_text("password")
        follow(other, "YAML")
        expect(region(other, "YAML")).to_contain_text("kind: Secret")
        assert any('"login"' in frame for frame in frames)
        assert not has_arrived()
        follow(other, "Summary")
        other.get_by_role("button", name="Show values").click()
        expect(region(other, "Values")).to_contain_text(PASSWORD)
        until(has_arrived, "the copy has the value")


def test_no_view_polls(page: Page, observer: Observer) -> None:
    tabs = {route: another_tab(page, route) for route in VIEWS if route != "overview"}

    def is_quiet() -> bool:
        before = len(observer.requests)
        page.wait_for_timeout(5500)
        print("requests:", observer.requests[before:])
        return len(observer.requests) == before

    try:
        for route, other in tabs.items():
            expect(other.get_by_role("main")).to_contain_text(VIEWS[route])
        until(is_quiet, "a time without requests")
    finally:
        for other in tabs.values():
            other.close()


def test_another_origin_cannot_make_it_act(page, observer, link, three, tmp_path) -> None:
    """The other page is on the same host and in the same profile, which browsers trust most."""
    origin = link.partition("/ui/")[0]
    watch = f"ws{origin.removeprefix('http')}/apis/edgek.dev/v1/dashboard/watch"
    maps = f"{origin}/api/v1/namespaces/default/configmaps"
    (tmp_path / "index.html").write_text(f'<iframe src="{origin}/ui/"></iframe>')
    serve = [sys.executable, "-u", "-m", "http.server", "-b", "127.0.0.1", "-d", tmp_path, "0"]
    with subprocess.Popen([*three[0].prefix, *serve], stdout=subprocess.PIPE, text=True) as server:
        try:
            address = re.search(r"http://[\d.:]+/", server.stdout.readline())[0]
            with page.context.new_page() as other:
                other.goto(address)
                outcomes = other.evaluate(
                    """async ([maps, body, watch]) => {
                      const headers = { "content-type": "application/json" };
                      const post = (more) => fetch(maps, { method: "POST", body, ...more })
                        .then((answer) => answer.type, () => "refused");
                      const socket = new WebSocket(watch, "watch.edgek.dev");
                      return Promise.all([
                        post({ mode: "no-cors", credentials: "include" }),
                        post({ headers, credentials: "include" }),
                        new Promise((end) => socket.onopen = socket.onerror = (e) => end(e.type)),
                      ]);
                    }""",
                    [maps, config("forged", "x"), watch],
                )
        finally:
            server.terminate()
    assert outcomes == ["opaque", "refused", "error"]
    assert "forged" not in three[0].edgek("get", "configmaps")
    assert any("frame-ancestors" in problem for problem in observer.problems)
    observer.problems.clear()  # They are the other page's.


def test_a_viewer_on_the_tls_port_sees_no_actions_or_secrets(page, observer, three, tmp_path):
    kubeconfig = tmp_path / "kubeconfig"
    kubeconfig.write_text(three[0].edgek("user", "create", "vera", "--role", "view"))
    command = ("edgek", "--kubeconfig", str(kubeconfig), "dashboard", "--remote")
    links: list[str] = []
    until(
        lambda: links.extend(three[0].run(*command, check=False).stdout.split()) or links, "a link"
    )
    assert links[0].startswith("https://")

    def is_scale_review(response) -> bool:
        return "deployments/scale" in (response.request.post_data or "")

    with observer.profile(links[0], ignore_https_errors=True) as profile:
        viewer = profile.new_page()
        viewer.goto(links[0])
        expect(viewer.get_by_role("banner")).to_contain_text("vera on node")
        with viewer.expect_response(is_scale_review) as review:
            visit(viewer, "object/deployments/default/hello")
        assert not review.value.json()["status"]["allowed"]
        expect(region(viewer, "Events")).to_contain_text("ScalingReplicaSet")
        assert viewer.get_by_role("button", name=re.compile("Scale|Restart|Undo|Edit")).count() == 0
        visit(viewer, "workloads?kind=secrets")
        expect(viewer.get_by_role("main")).to_contain_text("Your role may not list these")
        visit(viewer, "object/secrets/default/login")
        expect(viewer.get_by_role("main").get_by_role("alert")).to_contain_text("forbidden")
        assert viewer.get_by_role("button", name="Show values").count() == 0


def test_a_shell_reaches_another_host_and_ends_with_its_session(page, observer, three, tmp_path):
    first, kubeconfig = three[0], tmp_path / "kubeconfig"
    pod = max(ready(first).items(), key=lambda placed: placed[1])[0]

    def start_program(tab: Page) -> Locator:
        visit(tab, f"object/pods/default/{pod}")
        tab.get_by_role("button", name="Shell").click()
        dialog = tab.get_by_role("dialog")
        expect(dialog.get_by_role("status")).to_have_text("Connected")
        tab.keyboard.insert_text("echo $((6 * 7)) on $HOSTNAME; sleep 4321")
        tab.keyboard.press("Enter")
        expect(dialog).to_contain_text(f"42 on {pod}")
        until(is_running, "the program runs")
        return dialog

    def is_running() -> bool:
        return "sleep\x004321" in first.edgek("exec", pod, "--", "sh", "-c", PROCESSES)

    assert ready(first)[pod] != first.name
    dialog = start_program(page)
    page.keyboard.press("Control+c")
    until(lambda: not is_running(), "Ctrl-C ends the program")
    page.keyboard.type("exit 3\n")
    expect(dialog.get_by_role("alert")).to_have_text("The shell ended with exit code 3.")
    dialog.get_by_label("Program").select_option("bash")
    expect(dialog.get_by_role("alert")).to_contain_text(f"edgek debug {pod} -n default")
    dialog.get_by_role("button", name="Close").click()

    first.edgek("user", "create", "olga", "--role", "view")  # The port closes with its last user.
    kubeconfig.write_text(first.edgek("user", "create", "eddie", "--role", "edit"))
    command = ("edgek", "--kubeconfig", str(kubeconfig), "dashboard", "--remote")
    links: list[str] = []
    until(lambda: links.extend(first.run(*command, check=False).stdout.split()) or links, "a link")
    with observer.profile(links[0], ignore_https_errors=True) as profile:
        remote = profile.new_page()
        remote.goto(links[0])
        expect(remote.get_by_role("banner")).to_contain_text("eddie on node1")
        start_program(remote)
        first.edgek("delete", "user", "eddie")
        expect(remote.get_by_role("heading", name="Log in with a new link")).to_be_visible()
        until(lambda: not is_running(), "the program ends with the session")
    assert [url for url in observer.requests if SESSION_PREFIX in url] == []


def test_restart_and_undo(page: Page, three: Trio) -> None:
    first, old = three[0], ready(three[0])

    def template() -> dict:
        return first.json("get", "deployment", "hello")["spec"]["template"]

    original = template()
    visit(page, "object/deployments/default/hello")
    dialog = act(page, page, "Restart", "edgek rollout restart deployment/hello -n default")
    expect(dialog).to_be_hidden()
    rolled_out(first, lambda new: len(new) == 2 and not new.keys() & old.keys())
    assert template() != original
    act(page, page, "Undo", "edgek rollout undo deployment/hello -n default --to-revision 1")
    expect(dialog).to_be_hidden()
    assert template() == original
    rolled_out(first, lambda new: len(new) == 2)


def test_a_compose_project_is_shown_stopped_and_started(page: Page, three: Trio) -> None:
    def row(name: str) -> Locator:
        return page.get_by_role("row").filter(has=page.get_by_role("link", name=name, exact=True))

    three[0].apply(PROJECT)
    visit(page, "services")
    expect(page.locator("article", has_text="sick")).to_contain_text("0 of 1 ready")
    follow(page, "Projects")
    follow(page, "blog")
    for name in ("db", "web"):
        expect(page.get_by_role("log")).to_contain_text(re.compile(f"{name}-..... listening"))
    route, port = (row("web").locator("a[target]").nth(n) for n in range(2))
    expect(route).to_have_attribute("href", "http://blog.example.org/")
    expect(port).to_have_attribute("href", re.compile(r"^http://[\d.]+:8099/$"))
    whole = page.get_by_role("group", name="Actions on blog")
    expect(act(whole, page, "Stop", "edgek compose -p blog stop")).to_be_hidden()
    expect(page.locator(".object-head .badge")).to_have_text(["Stopped"])
    expect(act(row("web"), page, "Start", "edgek compose -p blog start web")).to_be_hidden()
    expect(row("db")).to_contain_text("2 of 2 ready")
    expect(row("web")).to_contain_text("1 of 1 ready")
    expect(row("sick")).to_contain_text("Stopped")
    assert three[0].edgek("start", "-n", "blog", "--all") == "deployment.apps/sick started\n"
    three[0].edgek("delete", "namespace", "blog")
    follow(page, "Projects")
    follow(page, "default")  # Plain manifests make a project too.
    expect(row("hello")).to_contain_text("2 of 2 ready")
    expect(row("hello").get_by_role("button")).to_have_text(["Restart", "Stop"])


def test_scale_by_keyboard_alone(page: Page, three: Trio) -> None:
    for name in ("Workloads", "hello"):
        tab_to(page, page.get_by_role("link", name=name, exact=True))
        page.keyboard.press("Enter")
    button = page.get_by_role("group").get_by_role("button", name="Scale")
    tab_to(page, button)
    page.keyboard.press("Enter")
    dialog = page.get_by_role("dialog")
    tab_to(page, dialog.get_by_label("Replicas"))
    page.keyboard.press("ArrowUp")
    expect(dialog).to_contain_text("edgek scale deployment/hello -n default --replicas 3")
    page.keyboard.press("Enter")
    expect(button).to_be_focused()
    rolled_out(three[0], lambda new: len(new) == 3)


def test_cordon_and_drain(page: Page, three: Trio) -> None:
    first = three[0]
    name = max(ready(first).values())
    card = host(page, name)

    def is_cordoned() -> bool:
        return first.json("get", "node", name)["spec"].get("unschedulable", False)

    act(card, page, "Cordon", f"edgek cordon {name}")
    expect(card).to_contain_text("Cordoned")
    assert is_cordoned()
    dialog = act(card, page, "Drain", f"edgek drain {name}")
    expect(dialog).to_contain_text(f"{name} is drained")
    assert name not in {pod["spec"].get("nodeName") for pod in pods(first).values()}
    dialog.get_by_role("button", name="Close").click()
    act(card, page, "Uncordon", f"edgek uncordon {name}")
    expect(card).not_to_contain_text("Cordoned")
    assert not is_cordoned()


def test_a_conflict_appears_side_by_side(page: Page, three: Trio) -> None:
    first, _, third = three
    follow(page, "Conflicts")
    cluster("cut", third.name, name=NAME)
    try:
        first.apply(config("both", "apples"))
        third.apply(config("both", "pears"))
    finally:
        cluster("mend", name=NAME)
    kept, lost = (
        page.get_by_label(f"{side} value").filter(has_text=re.compile("apples|pears"))
        for side in ("Kept", "Lost")
    )
    expect(lost).to_be_visible()
    winner = first.json("get", "configmap", "both")["data"]["v"]
    expect(kept).to_contain_text(winner)
    expect(lost).not_to_contain_text(winner)
    assert kept.bounding_box()["y"] == lost.bounding_box()["y"]
    first.edgek("conflicts", "--dismiss", "configmap/both")


def test_no_view_is_wider_than_a_phone(page: Page) -> None:
    with another_tab(page, "") as phone:
        phone.set_viewport_size({"width": 390, "height": 844})
        for route, text in VIEWS.items():
            visit(phone, route)
            expect(phone.get_by_role("main")).to_contain_text(text)
            expect(phone.get_by_text("Loading…")).to_have_count(0)
            assert phone.evaluate("document.documentElement.scrollWidth") <= 390, route


def test_a_host_dies_and_its_pods_move(page: Page, three: Trio) -> None:
    first = three[0]
    until(lambda: set(members(first).values()) == {"alive"}, "all hosts are back")
    first.edgek("scale", "deployment/hello", "--replicas=3")
    rolled_out(first, lambda new: len(new) == 3)
    victim = max(ready(first).values())
    assert victim != first.name
    expect(host(page, victim)).to_contain_text("Running")
    cluster("kill", victim, name=NAME)
    expect(host(page, victim)).to_contain_text("Unreachable")
    expect(host(page, victim)).not_to_contain_text("Running")
    running = page.get_by_role("article").get_by_role("listitem").filter(has_text="Running")
    expect(running.filter(has_text="hello-")).to_have_count(3)


def test_it_says_that_its_node_is_away_and_reconnects(page: Page, three: Trio) -> None:
    first = three[0]
    visit(page, "workloads?kind=configmaps")
    expect(page.get_by_role("banner")).to_contain_text("Live")
    first.apply(config("beforehand", "x"))
    expect(page.get_by_role("link", name="beforehand")).to_be_visible()
    notice = page.get_by_text("The connection to node1 is lost")
    first.take_away()
    supervisor = supervisor_of(first)
    os.kill(supervisor, signal.SIGSTOP)  # Its watchdog would end the agent.
    os.kill(first.agent_pid, signal.SIGSTOP)  # Like a pulled cable, this closes no connection.
    try:
        expect(notice).to_be_visible()
    finally:
        os.kill(first.agent_pid, signal.SIGKILL)
        os.kill(supervisor, signal.SIGCONT)
    expect(notice).to_be_hidden()
    first.apply(config("afterwards", "x"))
    expect(page.get_by_role("link", name="afterwards")).to_be_visible()
