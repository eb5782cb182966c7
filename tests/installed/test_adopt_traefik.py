"""A real Traefik, with certificates from a real CA, gives way to edgek's proxy and comes back.

It is one story. The CA is pebble, on the rig itself, which has no way out.
"""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path

import pytest

from tests.installed.harness import cache, environments
from tests.installed.harness.adopting import accepting_doubts
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until

pytestmark = pytest.mark.long

TRAEFIK = "traefik=3.7.1"
APPS = "/home/pi/apps"
ANN = "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="  # The password is "password".
NETWORK = "networks: {default: {name: door, external: true}}\n"
STATIC = """
global: {checkNewVersion: false, sendAnonymousUsage: false}
api: {insecure: true}
entryPoints:
  web:
    address: ":80"
    http: {redirections: {entryPoint: {to: websecure}}}
  websecure: {address: ":443"}
providers:
  docker: {exposedByDefault: false}
  file: {directory: /etc/traefik/dynamic}
certificatesResolvers:
  le:
    acme:
      caServer: https://ADDRESS:14000/dir
      caCertificates: [/etc/traefik/ca.crt]
      email: pi@home.test
      keyType: EC256
      storage: /acme/acme.json
      httpChallenge: {entryPoint: web}
"""
DYNAMIC = """
[http.middlewares.family.basicAuth]
usersFile = "/etc/traefik/users"
[http.routers.nas]
rule = "Host(`nas.home.test`)"
service = "nas"
tls = {}
[[http.services.nas.loadBalancer.servers]]
url = "http://blog-app-1:9091"
[[tls.certificates]]
certFile = "/etc/traefik/wiki.crt"
keyFile = "/etc/traefik/wiki.key"
"""
FILES = {
    "door/compose.yaml": """
services:
  traefik:
    image: traefik:v3
    restart: unless-stopped
    ports: ["80:80", "443:443", "8080:8080"]
    volumes: [/var/run/docker.sock:/var/run/docker.sock:ro, ./etc:/etc/traefik, acme:/acme]
volumes: {acme: }
"""
    + NETWORK,
    "door/etc/traefik.yml": STATIC,
    "door/etc/dynamic/routes.toml": DYNAMIC,
    "door/etc/users": f"{ANN}\n",
    "blog/compose.yaml": """
services:
  app:
    image: pages
    restart: unless-stopped
    labels:
      traefik.enable: "true"
      traefik.http.routers.blog.rule: Host(`blog.home.test`)
      traefik.http.routers.blog.tls.certresolver: le
      traefik.http.routers.admin.rule: Host(`blog.home.test`) && PathPrefix(`/admin`)
      traefik.http.routers.admin.tls: "true"
      traefik.http.routers.admin.middlewares: family@file
      traefik.http.middlewares.office.ipallowlist.sourcerange: 198.51.100.0/24
"""
    + NETWORK,
    "wiki/compose.yaml": """
services:
  app:
    image: pages
    restart: unless-stopped
    labels:
      traefik.enable: "true"
      traefik.http.routers.wiki.rule: Host(`wiki.home.test`)
      traefik.http.routers.wiki.tls: "true"
      traefik.http.routers.wiki.middlewares: office@docker
"""
    + NETWORK,
}
SETUP = f"""set -e
echo "ADDRESS blog.home.test wiki.home.test nas.home.test" >> /etc/hosts
new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 60'
cd {APPS}/door/etc
$new -subj /CN=ca -addext subjectAltName=IP:ADDRESS -keyout /srv/ca.key -out ca.crt
$new -subj /CN=wiki -addext subjectAltName=DNS:wiki.home.test -keyout wiki.key -out wiki.crt
systemd-run -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 /srv/pebble -config /srv/pebble.json
mkdir -p /srv/pages/www/admin
cp $(command -v busybox) /srv/pages
echo hello | tee /srv/pages/www/index.html > /srv/pages/www/admin/index.html
tar -cC /srv/pages . | docker import -c 'EXPOSE 9091' -c 'STOPSIGNAL SIGKILL' \\
    -c 'ENTRYPOINT ["/busybox", "httpd", "-f", "-p", "9091", "-h", "/www"]' - pages
tar -chC /srv traefik -C / lib64/ld-linux-x86-64.so.2 \\
    | docker import -c 'ENTRYPOINT ["/traefik"]' - traefik:v3
docker network create door
for project in blog wiki door; do cd {APPS}/$project; docker compose up -d; done
curl -sf --cacert {APPS}/door/etc/ca.crt https://ADDRESS:15000/roots/0 > /srv/roots.crt
cat {APPS}/door/etc/wiki.crt >> /srv/roots.crt
"""
PEBBLE = {
    "listenAddress": "ADDRESS:14000",
    "managementListenAddress": "ADDRESS:15000",
    "certificate": f"{APPS}/door/etc/ca.crt",
    "privateKey": "/srv/ca.key",
    "httpPort": 80,
    "tlsPort": 443,
    "certificateValidityPeriod": 90 * 86400,
}
# Each request verifies the certificate, and 0 is a failure of that.
ANSWERS = {
    "https://blog.home.test/": 200,
    "https://blog.home.test/admin/": 401,
    "https://ann:password@blog.home.test/admin/": 200,
    "https://wiki.home.test/": 403,
}


def program() -> Path:
    def build(into: Path) -> None:
        cache.sh("micromamba", "create", "-qyp", into, "-c", "conda-forge", TRAEFIK)

    return cache._cached("traefik", TRAEFIK, build) / "bin/traefik"


def write(host: Host, path: str, text: str) -> None:
    host.run(f"mkdir -p $(dirname {path}); cat > {path}", text.replace("ADDRESS", host.address))


def answers(host: Host) -> dict[str, int]:
    curl = "curl -sm 5 --cacert /srv/roots.crt -o /dev/null -w '%{http_code}'"
    return {url: int(host.attempt(f"{curl} {url}").stdout) for url in ANSWERS}


def serial(host: Host) -> str:
    connect = "openssl s_client -connect blog.home.test:443 < /dev/null"
    return host.attempt(f"{connect} | openssl x509 -noout -serial").stdout


def set_up(host: Host) -> None:
    for source in (program(), shutil.which("pebble")):
        shutil.copy(source, host.path("/srv"))
    for name, text in FILES.items():
        write(host, f"{APPS}/{name}", text)
    write(host, "/srv/pebble.json", json.dumps({"pebble": PEBBLE}))
    host.run(SETUP.replace("ADDRESS", host.address), timeout_s=300)
    environments.install(host)
    until(lambda: answers(host) == ANSWERS, "Traefik's certificate", PATIENCE_S)


@pytest.fixture(scope="module")
def pi(boot):
    if not (shutil.which("micromamba") and shutil.which("pebble")):
        pytest.skip("needs micromamba, for Traefik, and pebble")
    host = boot("pi", docker=True)
    set_up(host)
    return host


def test_a_login_on_the_entry_point_refuses_the_projects_until_their_labels_name_it(pi):
    guard = '{address: ":443", http: {middlewares: [family@file]}}'
    wiki = FILES["wiki/compose.yaml"]
    write(pi, f"{APPS}/door/etc/traefik.yml", STATIC.replace('{address: ":443"}', guard))
    refused = pi.attempt("edgek adopt --dry-run")
    label, value = re.search(r"label (\S+wiki.middlewares)=([\w@,]+)", refused.stdout).groups()
    write(pi, f"{APPS}/wiki/compose.yaml", re.sub(f"{label}: .*", f"{label}: {value}", wiki))
    again = pi.attempt("edgek adopt --dry-run").stdout
    write(pi, f"{APPS}/door/etc/traefik.yml", STATIC)
    write(pi, f"{APPS}/wiki/compose.yaml", wiki)
    assert refused.returncode == 1
    assert "protects the router blog" in again
    assert "protects the router wiki" not in again


def test_the_routes_keep_their_certificates_and_logins_also_after_another_up(pi):
    before = serial(pi)
    said = accepting_doubts(pi, f"edgek adopt --yes --timeout 90s {APPS}/blog")
    print(f"\n{said}")
    for words in ("Host(`nas.home.test`)", "dashboard", "blog.home.test keeps its certificate"):
        assert words in said
    assert not pi.run("docker ps -q")
    assert (answers(pi), serial(pi)) == (ANSWERS, before)

    pi.run(f"cd {APPS}/blog; edgek compose down; edgek compose up --wait", timeout_s=300)
    until(lambda: answers(pi) == ANSWERS, "the routes", PATIENCE_S)
    assert serial(pi) == before

    command = re.findall(r"sudo (edgek issuer create [^#\n]*)", said)[-1]
    pi.run(f"{command} --ca-bundle {APPS}/door/etc/ca.crt")
    pi.run("edgek wait -n blog --for=condition=Ready certificate/blog.home.test-tls --timeout=60s")
    assert serial(pi) == before
    assert not pi.get("certificates -n wiki")["items"]
    # With nearly all of its life as the margin, it is due at once.
    pi.run("edgek annotate -n blog ingress --all cert-manager.io/renew-before=2159h59m30s")
    until(lambda: serial(pi) not in (before, ""), "the renewal", PATIENCE_S)
    assert answers(pi) == ANSWERS


def test_traefik_comes_back_with_its_projects(pi):
    print(accepting_doubts(pi, "edgek adopt --undo --yes wiki"))
    assert answers(pi) == ANSWERS
    assert pi.run("curl -skm 5 https://nas.home.test/") == "hello\n"
    assert not pi.get("middlewares -A")["items"]
    pi.settle()
