"""The command works with a kind that only the agent knows."""

import json
import socketserver
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler

import pytest
import trio

from edgek.cli.containers.cp import parse
from edgek.client import kinds
from tests.support.server.serverkit import serving

FLOCKS = "/apis/example.test/v1/namespaces/default/flocks"
PODS = "/api/v1/namespaces/default/pods"
CONTAINER = {"name": "c", "image": "x:1", "ports": [{"containerPort": 80}]}
FLOCK_ROW = {
    "resource": "flocks", "scope": "Namespaced", "shortNames": ["fl"], "categories": ["all"],
    "responseKind": {"group": "example.test", "version": "v1", "kind": "Flock"},
    "verbs": ["get", "watch"], "subresources": [{"subresource": "scale"}],
}  # fmt: skip


class Agent(BaseHTTPRequestHandler):
    """Serves `documents` by path, and records all other requests in `writes`."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        found = self.server.documents.get(self.path)
        self.reply(200 if found else 404, found or {"message": self.path, "reason": "NotFound"})

    def do_PATCH(self):
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.server.writes.append((self.command, self.path, body))
        self.reply(200, body)

    do_POST = do_DELETE = do_PATCH

    def reply(self, status, document):
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@pytest.fixture(autouse=True)
def fresh_discovery():
    kinds.served.cache_clear()
    yield
    kinds.served.cache_clear()


@pytest.fixture
def agent(tmp_path_factory, monkeypatch):
    path = str(tmp_path_factory.mktemp("s") / "s")
    monkeypatch.setenv("EDGEK_SOCKET", path)
    spec = {
        "selector": {"matchLabels": {"app": "geese"}},
        "template": {"spec": {"containers": [CONTAINER]}},
    }
    flock = {"kind": "Flock", "metadata": {"name": "geese", "resourceVersion": "7"}, "spec": spec}
    with socketserver.ThreadingUnixStreamServer(path, Agent) as server:
        server.daemon_threads = True
        server.writes = []
        server.documents = {
            "/api": {"items": []},
            "/apis": {"items": [{"versions": [{"resources": [FLOCK_ROW]}]}]},
            FLOCKS: {"items": [flock]},
            f"{FLOCKS}?limit=200": {"items": [flock]},
            f"{FLOCKS}/geese": flock,
            f"{PODS}?labelSelector=app%3Dgeese": {"items": [{"metadata": {"name": "g1"}}]},
            f"{PODS}/g1/log": "honk",
            "/apis/edgek.dev/v1/describe/flocks/default/geese": "a flock",
            "/apis/edgek.dev/v1/why/flocks/default/geese": {
                "settled": {"state": "Settled", "sinceSeconds": 3}, "causes": [], "lines": [],
            },
            **{kind.path("default"): {"items": []} for kind in kinds.COMMON},
        }  # fmt: skip
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def edgek():
    def call(line, code=0):
        command = [sys.executable, "-m", "edgek.cli.main", *line.split()]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr

    return call


def test_reading(agent, edgek):
    for name in ("fl", "Flock", "flocks.example.test", "all"):
        assert edgek(f"get {name} -o name") == "flock.example.test/geese\n"
    assert "a flock" in edgek("describe fl/geese")
    assert "honk" in edgek("logs fl/geese")
    assert "there is a flock geese" in edgek("logs geese", code=1)
    assert "did you mean flock" in edgek("get flokcs", code=1)
    assert "the agent does not serve ingresses" in edgek("get ing", code=1)


def test_writing(agent, edgek, tmp_path):
    file = tmp_path / "f.yaml"
    file.write_text("{apiVersion: example.test/v1, kind: Flock, metadata: {name: geese}}")
    edgek("scale fl/geese --replicas 2")
    edgek("set image fl/geese c=x:2")
    edgek("expose fl/geese")
    edgek(f"delete -f {file} --no-wait")
    scale, image, service, delete = agent.writes
    assert scale == ("PATCH", f"{FLOCKS}/geese/scale", {"spec": {"replicas": 2}})
    template = {"spec": {"containers": [{**CONTAINER, "image": "x:2"}]}}
    assert image[2] == {"metadata": {"resourceVersion": "7"}, "spec": {"template": template}}
    assert service[2]["spec"]["selector"] == {"app": "geese"}
    assert service[2]["spec"]["ports"] == [{"port": 80, "protocol": "TCP"}]
    assert delete[:2] == ("DELETE", f"{FLOCKS}/geese")


def test_a_selector_may_be_a_plain_map(agent, edgek):
    agent.documents[f"{FLOCKS}/geese"]["spec"]["selector"] = {"app": "geese"}
    assert "honk" in edgek("logs fl/geese")
    edgek("expose fl/geese")
    assert agent.writes[0][2]["spec"]["selector"] == {"app": "geese"}


def test_rollouts_need_an_update_strategy(agent, edgek):
    assert "has no rollouts" in edgek("rollout restart fl/geese", code=1)
    assert "has no rollouts" in edgek("rollout status fl/geese", code=1)
    agent.documents[f"{FLOCKS}/geese"]["spec"]["updateStrategy"] = {"type": "RollingUpdate"}
    assert edgek("rollout restart fl/geese") == "flock.example.test/geese restarted\n"
    assert "is Settled" in edgek("rollout status fl/geese --no-watch")


@pytest.mark.parametrize(
    ("kind", "categories", "known"),
    [("Flock", ["revisioned"], True), ("Flock", [], False)],
)
def test_which_kinds_have_a_history(agent, edgek, kind, categories, known):
    def row(name, **more):
        return {**FLOCK_ROW, "responseKind": {**FLOCK_ROW["responseKind"], "kind": name}, **more}

    rows = [row(kind, categories=categories), row("ControllerRevision", resource="revisions")]
    agent.documents["/apis"] = {"items": [{"versions": [{"resources": rows}]}]}
    flock = agent.documents[f"{FLOCKS}/geese"]
    flock["metadata"]["uid"], flock["spec"]["updateStrategy"] = "u", {}
    revision = {"revision": 7, "metadata": {"ownerReferences": [{"uid": "u"}]}}
    agent.documents[FLOCKS.replace("flocks", "revisions")] = {"items": [revision]}
    said = edgek("rollout history flocks/geese", code=0 if known else 1)
    assert ("\n7 " if known else "has no rollouts") in said


def test_completion(agent, edgek, monkeypatch):
    monkeypatch.setenv("_EDGEK_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_CWORD", "2")
    monkeypatch.setenv("COMP_WORDS", "edgek get flo")
    assert edgek("").split() == ["plain,flocks"]
    monkeypatch.setenv("COMP_WORDS", "edgek logs fl/")
    assert edgek("").split() == ["plain,fl/geese"]


def test_cp_prefers_a_namespace_to_a_discovered_kind(agent):
    assert parse("flocks/geese:/a", "default") == ("default", "flocks/geese", "/a")
    agent.documents["/api/v1/namespaces/flocks"] = {"kind": "Namespace"}
    assert parse("flocks/geese:/a", "default") == ("flocks", "geese", "/a")


async def test_the_real_agent_serves_exactly_the_registry(monkeypatch):
    async with serving() as world:
        monkeypatch.setenv("EDGEK_SOCKET", str(world.config.socket))
        assert set(await trio.to_thread.run_sync(kinds._discover)) == set(kinds.compiled_in())
