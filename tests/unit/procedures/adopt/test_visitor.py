"""Which ports and routes `edgek adopt` asks, and what counts as their answering again."""

import json
import socket
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.procedures.adopt.checks import routes, visitor
from edgek.procedures.adopt.checks.visitor import NONE, OPEN, SILENT, Check, VisitedRoute, Visitor
from tests.unit.procedures.adopt.docker_project import FIXTURE, site  # noqa: F401

CADDYFILE = "blog.test, www.blog.test {\n reverse_proxy blog:80\n}\nhttp://dead.test {\n}\n"


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    for name in ("HOLD_S", "PAUSE_UP_S", "PAUSE_DOWN_S", "PATIENCE_S", "TELL_S"):
        monkeypatch.setattr(visitor, name, 0.03)
    monkeypatch.setattr(visitor, "POLL_S", 0.005)


@pytest.fixture
def proxy():
    """A server that answers each host name with its status in `sites`, and others with 404."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(server.sites.get(self.headers["Host"].partition(":")[0], 404))
            self.end_headers()

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.sites = {"blog.test": 200, "feeds.test": 401, "dead.test": 502}
        server.route = lambda name: VisitedRoute("http", "127.0.0.1", server.server_port, name)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def publish(container, port):
    bindings = {"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": str(port)}]}
    container.doc["HostConfig"]["PortBindings"] = bindings


@pytest.mark.parametrize(
    ("text", "names"),
    [
        (CADDYFILE, "blog.test www.blog.test dead.test"),
        ("*.home.test {\n @a host a.home.test\n}\n:80 {\n}\n(x.y) {\n}", "a.home.test"),
        ("server {\n server_name a.test\n  B.test _ *.c.test ~^d;\n}", "a.test b.test"),
        ("<VirtualHost *:80>\n ServerName a.test:80\n ServerAlias b.test", "a.test b.test"),
        ("use_backend a if { hdr(host) -i a.test }", "a.test"),
        ("rule: Host(`a.test`) || Host(`b.test`)", "a.test b.test"),
    ],
)
def test_host_names_are_read_from_the_configuration_of_common_proxies(text, names):
    assert routes.configured_names(text) == set(names.split())


def test_the_routes_that_answer_are_found_in_mounted_files_and_variables(site, proxy):  # noqa: F811
    (site.folder / "Caddyfile").write_text(CADDYFILE)
    site.runs("caddy", site.bind("Caddyfile", "/etc/caddy/Caddyfile"))
    site.runs("feeds", Env=["URL=http://me:hunter2@feeds.test/x", "API=https://other.test"])
    site.runs("blog")
    caddy, feeds, blog = site.containers
    publish(caddy, proxy.server_port)
    checks = visitor.survey(site.containers, [])
    assert {c.route.host: c.before for c in checks} == {
        "": 404,
        "blog.test": 200,
        "feeds.test": 401,
    }
    assert not any(check.may_be_lost for check in checks)
    assert not any(check.may_be_lost for check in visitor.survey([caddy, blog], [feeds]))
    assert all(check.may_be_lost for check in visitor.survey([caddy, feeds], [blog]))


def test_no_link_in_a_mounted_folder_is_followed(site):  # noqa: F811
    (site.folder.parent / "other.conf").write_text("server_name secret.test;")
    (site.folder / "site.conf").symlink_to("../other.conf")
    site.runs("nginx", site.bind(".", "/etc/nginx"))
    assert not routes.configuration(site.containers[0])


@pytest.mark.parametrize(("greeting", "answer"), [(b"hello", OPEN), (b"", NONE)])
def test_a_port_that_closes_each_connection_does_not_answer(greeting, answer, monkeypatch):
    def serve():
        with server.accept()[0] as connection:
            connection.sendall(greeting)

    monkeypatch.setattr(visitor, "HOLD_S", 10)
    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=serve).start()
        assert visitor.ask(VisitedRoute("tcp", *server.getsockname())) == answer


@pytest.mark.parametrize(
    ("before", "good", "bad"),
    [
        (200, (200, 302), (NONE, 401, 403, 404, 502)),
        (401, (401, 403), (200, 404, 502)),
        (409, (409,), (404, 503)),
        (404, (404, 308), (NONE,)),
        (SILENT, (SILENT, OPEN), (NONE,)),
    ],
)
def test_what_counts_as_the_same_answer(before, good, bad):
    assert all(visitor.is_as_before(before, now) for now in good)
    assert not any(visitor.is_as_before(before, now) for now in bad)


def test_the_downtime_lasts_until_the_route_answers_as_before(proxy):
    watching = Visitor([Check(proxy.route("blog.test"), 200)], saw_start=True)
    with watching.visiting():
        proxy.sites["blog.test"] = 502
        with pytest.raises(Failure, match=r"blog.test:\d+ answers 502, and answered 200 before"):
            watching.await_answers(0.01, Terminal())
        time.sleep(0.2)
        proxy.sites["blog.test"] = 302
        assert watching.await_answers(0, Terminal()) == []
    assert float(watching.report(0).splitlines()[0].split()[-2]) >= 0.2


def test_a_route_to_what_stays_behind_may_be_lost_but_not_forbidden(proxy):
    watching = Visitor([Check(proxy.route("dead.test"), 200, may_be_lost=True)], saw_start=True)
    with watching.visiting():
        (warning,) = watching.await_answers(0, Terminal())
        assert "answers 502" in warning
        proxy.sites["dead.test"] = 403
        with pytest.raises(Failure, match="answers 403"):
            watching.await_answers(0, Terminal())


def test_stored_answers_are_read_whole(tmp_path):
    stored = FIXTURE / "wiki.answers"
    (tmp_path / "damaged").write_text("[")
    checks = visitor.load([stored, tmp_path / "damaged", tmp_path / "missing"])
    assert [str(check.route) for check in checks] == ["port 3306", "https://wiki.example"]
    visitor.store([tmp_path / "again"], checks)
    assert json.loads((tmp_path / "again").read_text()) == json.loads(stored.read_text())
