"""Adopts projects from a Docker with containerd's store, a mirror, a login, Portainer and Dockge.

It is one story. Portainer and Dockge do not run: Compose is started as they start it.
"""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from tests.installed.harness import environments
from tests.installed.harness.adopting import at_a_terminal
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until

pytestmark = pytest.mark.long

APPS, STACKS = "/home/pi/apps", "/home/pi/stacks"
STORED = "/var/lib/docker/volumes/manager_data/_data/compose"
SUDO = "SUDO_USER=pi SUDO_UID=$(id -u pi)"
PASSWORD = """a$b"c 'd\\"""
DAEMON = {
    "features": {"containerd-snapshotter": True},
    "registry-mirrors": ["http://127.0.0.1:5000"],
}
FILES = {
    "/var/version": "1",
    "/etc/docker/daemon.json": json.dumps(DAEMON),
    "/home/pi/.docker/config.json": '{"auths": {"127.0.0.1:5001": {}}, "credsStore": "safe"}',
    "/usr/local/bin/docker-credential-safe": """#!/bin/sh
[ "$1" = list ] && echo '{"127.0.0.1:5001": "ann"}' && exit
[ "$(cat)" = 127.0.0.1:5001 ] || { echo credentials not found in native keychain; exit 1; }
id -un >> /tmp/asked-by-$(id -u)
echo '{"Username": "ann", "Secret": "s3cret"}'
""",
    "/var/build/Dockerfile": "FROM web\nARG OWN\nENV V=$OWN\n",
    f"{APPS}/blog/compose.yaml": """
services:
  a: {image: web}
  b: {image: "web:latest"}
  private: {image: "127.0.0.1:5001/recompressed-zstd"}
  small: {image: "127.0.0.1:5000/zstd"}
  own: {image: ownapp}
""",
    f"{APPS}/manager/compose.yaml": """
services:
  portainer:
    image: portainer/portainer-ce
    volumes: [data:/data, /var/run/docker.sock:/var/run/docker.sock]
volumes: {data: }
""",
    f"{STORED}/7/docker-compose.yml": """
services:
  app:
    image: web
    restart: always
    ports: ["${PORT}:8080"]
    environment: {PASSWORD: $PASSWORD, URL: "db://$DB/$PASSWORD"}
    volumes: [db:/db, ./data:/data]
volumes: {db: }
""",
    f"{STORED}/7/stack.env": "DB=pages\n",
    f"{STORED}/8/v2/feeds/prod.yml": """
services: {app: {image: web, env_file: ../stack.env, volumes: [db:/db]}}
volumes: {db: }
""",
    f"{STORED}/8/v2/stack.env": "TITLE=news\n",
    "/home/pi/dockge/global.env": "A=1\n",
    "/home/pi/dockge/notes/.env": "B=2\n",
    "/home/pi/dockge/notes/compose.yaml": "services: {app: {image: web, environment: {X: $A$B}}}",
}
AS_PORTAINER = f"""
mount --bind {STORED}/.. /data
cd /data/compose/7
PORT=8081 docker compose -p wiki -f docker-compose.yml --env-file stack.env up -d
cd /data/compose/8/v2
docker compose -p rss -f feeds/prod.yml --env-file stack.env up -d
"""
BUILD = "docker build -q -t ownapp /var/build --build-arg OWN="


def write(host: Host, files: dict[str, str]) -> None:
    for path, text in files.items():
        host.run(f"mkdir -p $(dirname {path}); cat > {path}", text)


def in_docker(host: Host) -> list[str]:
    return sorted(host.run("docker ps --format '{{.Names}}'").split())


def inside(host: Host, project: str, service: str, command: str) -> str:
    return host.run(f"edgek exec -n {project} deploy/{service} -- {command}").rstrip("\n")


def variable(host: Host, project: str, service: str, name: str) -> str:
    return inside(host, project, service, f"""sh -c 'printf %s "${name}"'""")


@pytest.fixture(scope="module")
def pi(boot):
    pi = boot("pi", docker=True)
    environments.install(pi)
    pi.run("useradd -m pi; chmod 700 /home/pi; usermod -aG edgek pi")
    registry = (Path(__file__).parent / "harness/versioned_registry.py").read_text()
    write(pi, {"/var/registry.py": registry})
    write(pi, {path: text for path, text in FILES.items() if not path.startswith(STORED)})
    pi.run("""
        chown -R pi: /home/pi; chmod +x /usr/local/bin/docker-credential-safe
        systemd-run /opt/edgek/venv/bin/python /var/registry.py /var/version
        systemctl restart docker
        mkdir /var/host-data /data; mount --bind /var/host-data /data  # / is an overlay.
    """)
    until(
        lambda: not pi.attempt("curl -sf 127.0.0.1:5000/v2/").returncode, "the registry", PATIENCE_S
    )
    pi.run(f"""
        docker pull web; docker pull --platform linux/arm64 web
        docker --config /home/pi/.docker pull 127.0.0.1:5001/recompressed-zstd
        {BUILD}first
        for project in blog manager; do cd {APPS}/$project; docker compose up -d; done
        cd /home/pi/dockge/notes
        docker compose --env-file ../global.env --env-file ./.env up -d
    """)
    write(pi, {path: text for path, text in FILES.items() if path.startswith(STORED)})
    pi.run(f"PASSWORD=$(cat) unshare --mount sh -ec '{AS_PORTAINER}'", PASSWORD)
    pi.run("docker exec wiki-app-1 sh -c 'echo row > /db/f; echo page > /data/f'")
    pi.run("docker exec rss-app-1 sh -c 'echo feed > /db/f'")
    return pi


def test_a_rebuilt_tag_is_refused_with_a_remedy_that_works(pi):
    pi.run("cd /var/build; printf 'services: {a: {image: ownapp, build: .}}' > compose.yaml")
    pi.run("cd /var/build; docker compose build --build-arg OWN=second")
    refused = pi.attempt(f"{SUDO} edgek adopt --yes blog")
    assert "no longer has the image that own runs" in refused.stdout, refused.stdout
    assert "blog-own-1" in in_docker(pi)
    pi.run(re.search("docker compose -p .* up -d own", refused.stdout)[0])


def test_the_plan_says_where_each_stack_goes_and_changes_nothing(pi):
    plan = pi.run(f"{SUDO} edgek adopt --dry-run")
    print(f"\n{plan}")
    assert "manager manages Docker, so it stays" in plan
    assert f"copied to {STACKS}/rss/feeds, for pi" in plan
    assert "copied to /data/compose/7, for pi" in plan
    assert "pi's login at 127.0.0.1:5001" in plan
    assert "In doubt" not in plan
    unpacked = int(pi.run("docker run --rm --entrypoint du web -sk /bin").split()[0]) / 1024
    assert float(re.search(r"Service +a +([\d.]+) MiB", plan)[1]) >= unpacked - 0.1
    for path in (STACKS, "/data/compose/7/.env", "/etc/edgek/agent.toml"):
        assert not pi.exists(path)


def test_all_but_portainer_is_adopted_and_each_image_is_copied_once(pi):
    said = pi.run(at_a_terminal(f"{SUDO} edgek adopt"), "y\ny\n", timeout_s=600)
    print(f"\n{said}")
    assert in_docker(pi) == ["manager-portainer-1"]
    assert said.count("copying the image") == 4
    assert "a layer of 127.0.0.1:5001/recompressed-zstd, so the same image is pulled" in said
    assert said.count("is pulled") == 1
    assert "Copy pi's login at 127.0.0.1:5001" in said
    assert pi.run("cat /tmp/asked-by-$(id -u pi)") == "pi\n"
    logged = said + pi.run("journalctl -u edgek")
    assert "s3cret" not in logged
    assert PASSWORD[:4] not in logged
    assert variable(pi, "wiki", "app", "URL") == f"db://pages/{PASSWORD}"
    assert inside(pi, "wiki", "app", "cat /db/f /data/f") == "row\npage"
    assert inside(pi, "rss", "app", "sh -c 'echo $TITLE; cat /db/f'") == "news\nfeed"
    assert variable(pi, "notes", "app", "X") == "12"
    pi.settle()
    assert "In doubt" not in pi.run("edgek adopt --undo --dry-run")


def test_the_owner_edits_a_stack_in_its_folder(pi):
    before = pi.uids("pods,pvc")
    for folder in ("wiki", "rss/feeds"):
        pi.run(f"runuser -l pi -c 'cd {STACKS}/{folder} && edgek compose up -d'")
    pi.settle()
    assert pi.uids("pods,pvc") == before
    assert pi.run(f"stat -c '%U %a' {STACKS}/wiki/.env") == "pi 600\n"
    edit = f"cd {STACKS}/wiki && sed -i s/pages/books/ .env && edgek compose up -d --wait"
    pi.run(f"runuser -l pi -c '{edit}'")
    pi.settle()
    assert variable(pi, "wiki", "app", "URL") == f"db://books/{PASSWORD}"
    assert inside(pi, "wiki", "app", "cat /db/f /data/f") == "row\npage"


def test_updates_use_the_mirror_and_the_login_but_leave_ones_own_image(pi):
    pi.run("echo 2 > /var/version")
    offers = pi.run("edgek update")
    assert "127.0.0.1:5001/recompressed-zstd" in offers
    assert "ownapp" not in offers
    pi.run(f"cd {APPS}/blog; edgek compose pull; edgek compose up -d --wait", timeout_s=400)
    pi.settle()
    versions = [variable(pi, "blog", each, "V") for each in ("a", "private", "own")]
    assert versions == ["2", "2", "second"]
    pi.run(f"{BUILD}third; edgek image push ownapp; cd {APPS}/blog; edgek compose up -d --wait")
    until(lambda: variable(pi, "blog", "own", "V") == "third", "the new import", PATIENCE_S)


def test_the_stacks_go_back_and_can_be_adopted_again(pi):
    inside(pi, "wiki", "app", "sh -c 'echo new >> /db/f; echo new >> /data/f'")
    pi.run(f"{SUDO} edgek adopt --undo --yes {STACKS}/wiki rss", timeout_s=400)
    assert in_docker(pi) == ["manager-portainer-1", "rss-app-1", "wiki-app-1"]
    assert pi.run("docker exec wiki-app-1 cat /db/f /data/f") == "row\nnew\npage\nnew\n"
    until(lambda: not pi.get("pods,pvc -n rss")["items"], "edgek to let go of the data", PATIENCE_S)
    second = pi.attempt(f"cd {STACKS}/rss/feeds; edgek compose up -d")
    assert "nothing was changed: Docker has the volume rss_db" in second.stderr, second.stderr
    assert " edgek adopt --yes rss && " in second.stderr, second.stderr

    said = pi.run(f"{SUDO} edgek adopt --yes wiki", timeout_s=400)
    assert "copying the image" not in said
    assert variable(pi, "wiki", "app", "URL") == f"db://pages/{PASSWORD}"
    assert inside(pi, "wiki", "app", "cat /db/f /data/f") == "row\nnew\npage\nnew"
    assert "DB=books" in pi.run(f"cat {STACKS}/wiki/.env.before-*")
