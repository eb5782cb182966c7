"""A Compose project on ./data gets its grant as printed, and no database restarts for it."""

from __future__ import annotations

import re

import pytest

from tests.installed.harness import cache, environments
from tests.installed.harness.host import PATIENCE_S
from tests.support.polling import until

pytestmark = pytest.mark.long

COMPOSE = """
name: blog
services:
  db:
    image: postgres:17
    environment: {POSTGRES_PASSWORD: x}
    volumes: ["./data:/var/lib/postgresql/data"]
  web:
    image: localhost/with-volume:1
    volumes: ["./site.conf:/etc/nginx/sites-enabled/default:ro", "./linked:/linked"]
    depends_on: [db]
"""
NOTES = """
services:
  web: {image: "localhost/with-volume:1", volumes: ["./data:/data", "/etc/timezone:/etc/timezone"]}
"""
SETUP = """
    useradd -m -G edgek pi; chmod 700 /home/pi; echo 'pi ALL=NOPASSWD: ALL' > /etc/sudoers.d/pi
    p='podman --storage-driver vfs --root /tmp/store'; $p load -qi /opt/images/nginx.tar
    $p commit -q -c 'VOLUME /var/www/html' $($p create localhost/nginx:1) localhost/with-volume:1
    $p save localhost/with-volume:1 | edgek image import -
"""
SITE = "server { listen 80; root /var/www/html; }"


def test_apply_then_grant(boot):
    host = boot("compose")
    environments.install(host)
    with cache.postgres().open("rb") as archive:
        cache.sh(*host.command("edgek", "image", "import", "-"), stdin=archive)
    host.run(SETUP)

    def as_pi(script: str, folder: str = "blog") -> str:
        return host.run("su pi -c 'bash -e' 2>&1", f"mkdir -p ~/{folder}; cd ~/{folder}; {script}")

    def sql(query: str) -> str:
        ask, done = (
            f"edgek exec -n blog deploy/db -- psql -h 127.0.0.1 -AtU postgres -c '{query}'",
            [],
        )
        until(
            lambda: done.append(host.attempt(ask)) or not done[-1].returncode,
            "PostgreSQL",
            PATIENCE_S,
        )
        return done[-1].stdout

    as_pi("mkdir ~/real; echo followed > ~/real/file; ln -s ~/real linked")
    said = as_pi(f"echo '{COMPOSE}' > compose.yaml; echo '{SITE}' > site.conf; edgek apply -f .")
    grants = [line for line in said.splitlines() if "host folder" in line]
    assert [line.split()[4] for line in grants] == ["/home/pi/real", "/home/pi/blog"]
    until(
        lambda: "MountVolume" in host.attempt("edgek status").stdout,
        "the lack of a grant",
        PATIENCE_S,
    )
    until(
        lambda: "folder /home/pi/blog" in host.attempt("edgek status").stdout,
        "a remedy",
        PATIENCE_S,
    )
    told = " ".join(host.attempt("edgek status").stdout.split())
    assert set(re.findall(r"host folder (/home/pi/blog\S*)", told)) == {"/home/pi/blog"}
    as_pi("\n".join(grants))
    host.settle()
    sql("create table t as select 42")
    host.run("edgek exec -n blog deploy/web -- sh -c 'echo kept > /var/www/html/page'")

    before = host.workloads()
    assert "host folder" not in as_pi("edgek apply -f . --wait")
    assert host.workloads() == before
    assert sql("select * from t") == "42\n"
    assert host.run("edgek exec -n blog deploy/web -- cat /var/www/html/page") == "kept\n"
    assert host.run("edgek exec -n blog deploy/web -- cat /linked/file") == "followed\n"
    assert "nodeName" not in host.get("deploy/db -n blog")["spec"]["template"]["spec"]
    assert "/home/pi/blog/site.conf  " in host.run("edgek data -n blog")

    said = as_pi("cp -d ../blog/{compose.yaml,linked} .; edgek apply -f .", "copy")
    assert "the files here are not used" in said
    assert "configured" not in said

    host.run("edgek delete namespace blog")
    until(lambda: host.attempt("edgek get namespace blog").returncode, "the deletion", PATIENCE_S)
    as_pi("edgek apply -f . --wait")
    assert sql("select * from t") == "42\n"

    as_pi("sudo cp -a ../blog/. .; sudo edgek host folder ~/moved --keep-owners", "moved")
    move = re.search(r"`(edgek project move .*?)`", as_pi("edgek apply -f .", "moved"))[1]
    assert "holds other files" in as_pi(f"! {move} --yes", "moved")
    as_pi(f"sudo find . -mindepth 1 ! -name linked -delete; {move} --yes", "moved")
    assert "not used" not in as_pi("edgek apply -f . --wait", "moved")
    assert sql("select * from t") == "42\n"
    assert "/home/pi/moved/data  " in host.run("edgek data -n blog")
    assert host.exists("/home/pi/blog/data/PG_VERSION")

    said = as_pi(f"echo '{NOTES}' > compose.yaml; edgek compose up -d || echo refused", "notes")
    assert "sudo edgek host folder /home/pi/notes --keep-owners" in said
    assert said.endswith("refused\n")
    assert host.attempt("edgek get namespace notes").returncode
    write = "edgek compose exec -T web cp /etc/timezone /data/zone < /dev/null; test -s data/zone"
    as_pi(f"edgek compose up -d --yes; {write}", "notes")
    said = as_pi("edgek compose down; sudo rm -r data; ! edgek compose up -d --yes", "notes")
    assert not host.exists("/home/pi/notes/data")
    as_pi(f"{re.search('mkdir -p .*', said)[0]}; {write}", "notes")
    add = "sed -i 's|volumes: .|&/tmp/ungranted:/more, |' compose.yaml"
    said = as_pi(f"{add}; edgek compose up -d", "notes")
    assert "Going on without them" in said
    assert said.count("sudo edgek host folder /tmp/ungranted") == 1
