"""A real host whose only way to its servers is tinyproxy, with a password."""

import base64
import http.server
import json
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from tests.e2e.conftest import cluster, hosts
from tests.e2e.harness.backups import KEYS
from tests.support import clients
from tests.support.network import netns
from tests.support.pods import archives
from tests.support.polling import until
from tests.support.services import acmekit, gitserver, tinyproxy, webhook
from tests.support.services.tinyproxy import PASSWORD

pytestmark = [pytest.mark.long, pytest.mark.timeout(300), tinyproxy.needed]
NAME = "viaproxy"
NEAR, FAR = "10.90.0.253", "198.51.100.1"  # of one machine; the host has no route to the second
IMAGE = f"{FAR}:5000/app:latest"


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.seen = self.headers
        self.send_response(204)
        self.end_headers()


class Site:
    def __init__(self, stack):
        self.stack = stack
        self.folder = folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        folder.chmod(0o755)
        (folder / "agent.toml").touch()
        flag = f"--flag=--config={folder}/agent.toml"
        (self.node,) = stack.enter_context(hosts(1, NAME, flag))
        self.outside = outside = netns.Namespace("")
        outside.path = f"/run/netns/ek-{NAME}-dns"
        outside.sh(f"ip address add {FAR}/32 dev lo")
        self.url = stack.enter_context(tinyproxy.proxy(outside, NEAR, folder))
        self.ca = stack.enter_context(acmekit.pebble(outside.path, folder, FAR))
        self.tls = f"{folder}/tls.crt", f"{folder}/tls.key"
        tls = dict(zip(("certificate", "key"), self.tls, strict=True))
        stack.enter_context(tinyproxy.registry(outside, f"{FAR}:5000", folder, tls=tls))
        self.publish("one")
        self.configure(self.url)

    def configure(self, url):
        (self.folder / "agent.toml").write_text(
            f'http_proxy = "{url}"\nno_proxy = ["10.90.0.128/25"]\n'
            f'registry_cas = ["{FAR}:5000={self.tls[0]}"]\n'
            f'registries_insecure = ["{NEAR}:5001", "{self.node.address}:5001"]\n'
        )
        cluster("restart", self.node.name, name=NAME)

    def publish(self, mark, image=IMAGE):
        file = self.folder / "image.tar"
        file.write_bytes(archives.docker(mark=mark))
        self.outside.sh(
            f"skopeo copy --dest-tls-verify=false docker-archive:{file} docker://{image}"
        )

    def serve(self, handler, tls=None, address=FAR):
        server = self.stack.enter_context(gitserver.serving(self.outside, address, handler, tls))
        return server, f"{'https' if tls else 'http'}://{address}:{server.port}"

    def apply(self, version, kind, name, namespace="", **fields):
        meta = {"name": name} | ({"namespace": namespace} if namespace else {})
        self.node.apply(
            json.dumps({"apiVersion": version, "kind": kind, "metadata": meta, **fields})
        )

    def says(self, *words):
        done = self.node.run("edgek", *words, check=False)
        print("$", *words, f"\n{done.stdout}{done.stderr}"[-1500:])
        assert PASSWORD not in done.stdout + done.stderr
        return done.stdout + done.stderr

    def reports(self, name, text):
        until(lambda: text in self.says("get", name, "-o", "json"), text, 40)

    def notify(self, url, trusts=True):
        self.node.apply(json.dumps(webhook.secret(url=url, ca=self.ca.ca_bundle)))
        spec = {"certificateAuthority": webhook.key("ca")} if trusts else {}
        self.node.apply(json.dumps(webhook.notifier(spec=spec)))
        return self.says("notify", "phone")

    def follow(self, name, url):
        login = {"username": gitserver.USER, "password": gitserver.PASSWORD}
        self.apply(
            "v1", "Secret", "git", "kube-system", stringData=login | {"ca.crt": self.ca.ca_bundle}
        )
        spec = {"url": url, "branch": "main", "secretRef": {"name": "git"}}
        self.apply("edgek.dev/v1", "GitSource", name, spec=spec)

    def issuer(self, name, **more):
        acme = {"server": self.ca.directory, "privateKeySecretRef": {"name": name}, **more}
        acme["solvers"] = [{"http01": {"ingress": {}}}]
        self.apply("cert-manager.io/v1", "Issuer", name, spec={"acme": acme})

    def credentials(self):
        (folder := self.folder / "credentials").mkdir(exist_ok=True)
        for key, value in (KEYS | {"ca.crt": self.ca.ca_bundle}).items():
            (folder / key).write_text(value)
        return f"--credentials={folder}"


@pytest.fixture(scope="module")
def site():
    with ExitStack() as stack:
        yield Site(stack)


@pytest.fixture(autouse=True)
def password_stays_secret(site):
    yield
    assert PASSWORD not in site.node.log.read_text()
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            assert f":{PASSWORD}".encode() not in file.read_bytes()


def test_pulls_and_tag_checks(site):
    assert "unreachable" in site.node.run("ip", "route", "get", FAR, check=False).stderr
    project = f"name: far\nservices:\n  app: {{image: '{IMAGE}', restart: always}}\n"
    site.node.edgek("apply", "-f", "-", "--wait", input=project)
    variables = site.says("exec", "-n", "far", "deploy/app", "--", "/bin/sh", "-c", "set")
    assert "MARK" in variables
    assert "_proxy" not in variables.lower()
    assert IMAGE not in site.says("update")
    site.publish("two")
    assert IMAGE in site.says("update")


def test_members_and_no_proxy_are_reached_directly(site):
    own = netns.Namespace("")
    own.path = f"/run/netns/{site.node.netns}"
    for name, namespace, address in ("own", own, site.node.address), ("near", site.outside, NEAR):
        with tinyproxy.registry(namespace, f"{address}:5001", site.folder):
            site.node.edgek("run", name, f"--image={address}:5001/app:latest")
            site.reports(f"pod/{name}", '"Running"')
        with gitserver.serving(namespace, address, Receiver) as server:
            site.notify(f"http://{address}:{server.port}/")
        assert "Proxy-Authorization" not in server.seen
        assert f"{address}:" not in (site.folder / "proxy.log").read_text()
    assert f"CONNECT {FAR}:5000" in (site.folder / "proxy.log").read_text()


def test_notifications(site):
    for tls in (None, site.tls):
        server, url = site.serve(Receiver, tls)
        site.notify(url)
        assert "Proxy-Authorization" not in server.seen
    assert "not trusted" in site.notify(url, trusts=False)
    site.apply("edgek.dev/v1", "Notifier", "mail", spec=webhook.email(host=FAR)["spec"])
    assert "e-mail does not go through http_proxy" in site.says("notify", "mail")


def test_git(site):
    repository = gitserver.Repository(site.folder / "git")
    repository.commit({"a.yaml": "{apiVersion: v1, kind: ConfigMap, metadata: {name: fetched}}"})
    _, url = site.serve(gitserver.Http, site.tls)
    site.follow("web", f"{url}{repository.path}")
    site.node.edgek("sync", "web", "--wait")
    site.node.edgek("get", "configmap/fetched")
    site.follow("ssh", f"ssh://git@{FAR}/site")
    site.reports("gitsource/ssh", "SSH does not go through http_proxy")


def test_certificates(site):
    site.issuer("trusted", caBundle=base64.b64encode(site.ca.ca_bundle.encode()).decode())
    site.reports("issuer/trusted", "/my-account/")
    site.issuer("untrusted")
    site.reports("issuer/untrusted", "CERTIFICATE_VERIFY_FAILED")


@clients.needs("rclone")
def test_backups(site):
    (data := site.folder / "s3").mkdir()
    key = f"--auth-key={KEYS['AWS_ACCESS_KEY_ID']},{KEYS['AWS_SECRET_ACCESS_KEY']}"
    serve = clients.RCLONE, "serve", "s3", "--config=", f"--addr={FAR}:9000", key, "--no-cleanup"
    tls = f"--cert={site.tls[0]}", f"--key={site.tls[1]}"
    with tinyproxy.listening(
        site.outside, f"{FAR}:9000", site.folder / "s3.log", *serve, *tls, data
    ):
        to, kit = f"--to=s3:https://{FAR}:9000/site", site.folder / "kit"
        site.node.edgek("protect", "-y", to, site.credentials(), f"--kit={kit}")
    assert list(data.glob("site/snapshots/*"))
    assert PASSWORD not in kit.read_text()
    said = site.says("backup", "list", f"--repository=sftp:me@{FAR}:b", site.credentials())
    assert "SFTP does not go through http_proxy" in said


def test_a_build_pulls_and_its_steps_get_only_an_exported_password(site):
    (top := site.folder / "built").mkdir()
    (top / "app").mkdir()
    (top / "compose.yaml").write_text("services: {app: {build: app}}")
    (top / "app/Dockerfile").write_text(f'FROM {IMAGE}\nRUN test -n "$https_proxy$HTTPS_PROXY"\n')
    store = f'[storage]\ndriver = "vfs"\ngraphroot = "{top}/root"\nrunroot = "{top}/run"\n'
    (top / "storage.conf").write_text(store)
    caller = (
        *("env", "-C", str(top), f"CONTAINERS_STORAGE_CONF={top}/storage.conf"),
        *(
            f"DOCKER_HOST=unix://{top}/none",
            f"SSL_CERT_FILE={site.tls[0]}",
            "BUILDAH_ISOLATION=chroot",
        ),
        f"EDGEK_HTTP_PROXY={site.url}",
    )
    failed = site.node.run(*caller, "edgek", "compose", "build", check=False)
    assert "STEP 2" in failed.stdout, failed.stderr
    assert "export http_proxy and https_proxy" in failed.stderr
    exported = f"http_proxy={site.url}", f"https_proxy={site.url}"
    site.node.run(*caller, *exported, "edgek", "compose", "build")


def test_a_wrong_password_is_told_and_not_shown(site):
    site.configure(site.url.replace("@", "-wrong@"))
    server, url = site.serve(Receiver, site.tls)
    assert "password in http_proxy" in site.notify(url)
    site.publish("new", image := f"{FAR}:5000/new:1")
    site.node.edgek("run", "refused", f"--image={image}")
    site.reports("pod/refused", "check http_proxy")
    site.follow("refused", f"{url}/site")
    site.reports("gitsource/refused", "password in http_proxy")
    site.issuer("refused")
    site.reports("issuer/refused", "Tunnel connection failed")
    said = site.says("backup", "list", f"--repository=s3:{url}/site", site.credentials())
    assert "check http_proxy" in said
    site.says("status", "-v")
    site.says("events", "-A")
    site.configure(site.url)
    site.notify(url)
    assert server.seen
    site.reports("pod/refused", '"Running"')
