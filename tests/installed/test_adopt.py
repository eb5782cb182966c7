"""Projects move from a real Docker to edgek and back, and lose no row. It is one story.

Two writers on the host log each row that PostgreSQL and MariaDB have acknowledged. Run it with -s
to see the plan and each project's downtime.
"""

from __future__ import annotations

import json
import re
import subprocess
from itertools import pairwise

import pytest

from tests.installed.harness import cache, environments
from tests.installed.harness.adopting import accepting_doubts, at_a_terminal
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until

APPS = "/home/pi/apps"
FILES = {
    "shop/compose.yaml": """
services:
  db:
    image: postgres:17
    restart: unless-stopped
    environment: {POSTGRES_PASSWORD: $PASSWORD}
    ports: ["127.0.0.1:5432:5432"]
    volumes: ["./data:/var/lib/postgresql/data"]
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 1s, retries: 60}
  tools: {image: "postgres:17", profiles: [tools]}
""",
    "shop/.env": "PASSWORD=x\n",
    "wiki/compose.yaml": """
services:
  db:
    image: mariadb:11
    restart: always
    ports: ["3306:3306"]
    volumes: [db:/var/lib/mysql]
    healthcheck: {test: [CMD, mariadb, -h127.0.0.1, -e, select 1], interval: 1s, retries: 60}
  web:
    build: .
    restart: on-failure:5
    ports: ["8080:80"]
    depends_on: {db: {condition: service_healthy}}
volumes: {db: }
""",
    "wiki/Dockerfile": """FROM postgres:17
VOLUME /pages
STOPSIGNAL SIGKILL
ENTRYPOINT ["httpd", "-f", "-h", "/pages"]
""",
    "front/compose.yaml": """
services:
  nginx:
    image: localhost/nginx:1
    restart: unless-stopped
    ports: ["80:80"]
    extra_hosts: ["host:host-gateway"]
    volumes: ["./sites:/etc/nginx/sites-enabled:ro"]
""",
    "front/sites/wiki": "server { listen 80; location / { proxy_pass http://host:8080; } }\n",
}
CLIENTS = {
    "shop": "chroot /var/shop /usr/lib/postgresql/17/bin/psql -Atq "
    "'host=127.0.0.1 user=postgres password=x connect_timeout=2' -c",
    "wiki": "chroot /var/wiki mariadb -Nh 127.0.0.1 --connect-timeout=2 --skip-ssl test -e",
}
WRITER = """while sleep 0.2; do n=$(date +%s%3N)
  timeout 3 CLIENT "insert into t values ($n)" 2> /dev/null && echo $n >> /var/NAME.log
  sync /var/NAME.log
done"""
UNIT = "[Service]\nExecStart=sh /var/NAME.sh\n[Install]\nWantedBy=multi-user.target\n"
POLICIES = "docker inspect -f '{{.Id}} {{.Name}} {{.HostConfig.RestartPolicy}}' $(docker ps -aq)"
OWNERS = f"cd {APPS}; stat -c '%n %u:%g %a' shop shop/data shop/data/base front/sites/wiki"


def write(host: Host, path: str, text: str) -> None:
    host.run(f"mkdir -p $(dirname {path}); cat > {path}", text)


def acknowledged(host: Host, project: str) -> list[int]:
    # A power cut can leave zeros in the place of the line that was not synced yet.
    return [int(row) for row in host.run(f"cat /var/{project}.log").replace("\0", "").split()]


def assert_nothing_is_lost(host: Host) -> None:
    for project, client in CLIENTS.items():
        count = len(acknowledged(host, project))
        until(
            lambda p=project, n=count: len(acknowledged(host, p)) > n + 2, "the writer", PATIENCE_S
        )
        rows = set(acknowledged(host, project))
        assert rows <= set(map(int, host.run(f"{client} 'select n from t'").split()))
    page = f"curl -sfm 2 {host.address}/page"
    until(lambda: host.attempt(page).stdout == "hello\n", "the page, through nginx", PATIENCE_S)


def in_docker(host: Host) -> list[str]:
    return sorted(host.run("docker ps --format '{{.Names}}'").split())


def killed_at(host: Host, arguments: str, words: str) -> None:
    """Run the command, and kill it as soon as it prints these words."""
    script = f"echo $$; exec edgek adopt {arguments}"
    with subprocess.Popen(
        host.command("sh", "-c", script), stdout=subprocess.PIPE, text=True
    ) as it:
        pid, said = it.stdout.readline().strip(), []
        assert any(said.append(line) or words in line for line in it.stdout), "".join(said)
        host.run(f"kill -9 {pid}")


@pytest.fixture(scope="module")
def site(boot):
    pi = boot("pi", docker=True)
    pi.run("useradd -m pi; chmod 700 /home/pi; docker load -i /opt/images/nginx.tar")
    for archive in (cache.postgres(), cache.mariadb()):
        with archive.open("rb") as data:
            cache.sh(*pi.command("docker", "load"), stdin=data)
    for name, text in FILES.items():
        write(pi, f"{APPS}/{name}", text)
    pi.run(f"chown -R pi: {APPS}; for p in {APPS}/*; do cd $p; docker compose up --wait; done")
    pi.run("docker exec wiki-web-1 sh -c 'echo hello > /pages/page'")
    for name, client in CLIENTS.items():
        pi.run(f"mkdir /var/{name}; docker export {name}-db-1 | tar -xC /var/{name}")
        pi.run(
            f"cp -a /dev/null /dev/urandom /var/{name}/dev; {client} 'create table t (n bigint)'"
        )
        write(pi, f"/var/{name}.sh", WRITER.replace("CLIENT", client).replace("NAME", name))
        write(pi, f"/etc/systemd/system/{name}.service", UNIT.replace("NAME", name))
        pi.run(f"touch /var/{name}.log; systemctl enable --now {name}")
    environments.install(pi)
    assert_nothing_is_lost(pi)
    return pi, pi.run(POLICIES), pi.run(OWNERS)


def test_the_plan_changes_nothing_and_names_what_differs(site):
    pi, policies, _ = site
    plan = pi.run("edgek adopt --dry-run")
    print(f"\n{plan}")
    assert "wiki_db" in plan
    assert f"Grant: sudo edgek host folder {APPS}/shop --keep-owners" in plan
    assert "In doubt" not in plan

    done = pi.attempt(f"PASSWORD=other-secret edgek adopt --yes {APPS}/shop")
    assert done.returncode == 1
    assert "db: the files give other values for POSTGRES_PASSWORD" in done.stdout
    assert "other-secret" not in done.stdout + done.stderr
    assert "edgek adopt" in pi.attempt(f"edgek apply -f {APPS}/shop").stderr
    assert pi.attempt("edgek adopt").returncode == 1
    assert pi.run(POLICIES) == policies
    assert not pi.get("pvc -A")["items"]


@pytest.mark.long
def test_a_project_that_does_not_become_ready_runs_in_docker_again(site):
    pi, policies, _ = site
    before, broken = in_docker(pi), FILES["wiki/compose.yaml"].replace("select 1", "nonsense")
    write(pi, f"{APPS}/wiki/compose.yaml", broken)
    done = pi.attempt("edgek adopt --yes wiki --timeout 10s", timeout_s=600)
    write(pi, f"{APPS}/wiki/compose.yaml", FILES["wiki/compose.yaml"])
    assert done.returncode == 1
    assert "wiki: it runs in Docker again" in done.stdout, done.stdout
    assert (in_docker(pi), pi.run(POLICIES)) == (before, policies)
    assert not pi.get("pods -A")["items"]
    assert_nothing_is_lost(pi)


def assert_all_run_in_docker_again(site) -> None:
    pi, policies, owners = site
    assert in_docker(pi) == ["front-nginx-1", "shop-db-1", "wiki-db-1", "wiki-web-1"]
    until(lambda: not pi.get("pods,pvc,pv -A")["items"], "edgek to let go of the data", PATIENCE_S)
    pi.settle()
    assert_nothing_is_lost(pi)
    assert (pi.run(POLICIES), pi.run(OWNERS)) == (policies, owners)


@pytest.mark.story("adopt")
def test_all_projects_are_adopted_and_go_back_with_the_data_written_since(site):
    pi, _, owners = site
    since = {project: acknowledged(pi, project)[-1] for project in CLIENTS}
    print("\n" + pi.run(at_a_terminal("edgek adopt"), "y\n", timeout_s=600).rpartition("[y/N]")[2])
    assert not in_docker(pi)
    assert pi.attempt("docker restart shop-db-1").returncode == 1
    assert_nothing_is_lost(pi)
    for project in CLIENTS:
        rows = [row for row in acknowledged(pi, project) if row >= since[project]]
        print(f"{project}: no row for {max(b - a for a, b in pairwise(rows)) / 1000:.1f} s")
    assert pi.run(OWNERS) == owners
    for project in ("shop", "wiki", "front"):
        pi.run(f"cd {APPS}/{project}; edgek diff -f .")
    places = json.loads(pi.run("edgek data -A -o json"))
    assert "folder-data" in json.dumps(places)
    pi.settle()

    pi.run("edgek adopt --undo --yes", timeout_s=600)
    assert_all_run_in_docker_again(site)
    assert pi.exists("$(ls -d /var/lib/docker/volumes/wiki_db/_data.before-*/test | head -1)")
    print(f"\n{sum(len(acknowledged(pi, project)) for project in CLIENTS)} rows, none lost")


@pytest.mark.long
def test_they_survive_a_reboot_and_docker_starts_none(site):
    pi = site[0]
    pi.run("edgek adopt --yes", timeout_s=600)
    pi.settle()
    pi.cut_power_and_boot()
    assert_nothing_is_lost(pi)
    assert not in_docker(pi)


@pytest.mark.long
def test_a_container_that_is_started_out_of_habit_is_found_and_stopped(site):
    pi = site[0]
    pi.run("docker start front-nginx-1-before-edgek")
    assert "sudo edgek adopt front" in pi.attempt("edgek doctor").stdout
    pi.run("edgek adopt --yes front")
    assert not in_docker(pi)
    assert_nothing_is_lost(pi)


@pytest.mark.long
def test_docker_mounts_no_folder_that_has_become_a_link(site):
    pi, _, _ = site
    pi.run(f"cd {APPS}/front; mv sites aside; ln -s /etc sites")
    refused = pi.attempt("edgek adopt --undo --yes front")
    pi.run(f"cd {APPS}/front; rm sites; mv aside sites")
    assert "is a link to" in refused.stdout
    assert not in_docker(pi)


@pytest.mark.long
def test_an_interrupted_undo_goes_on(site):
    pi = site[0]
    killed_at(pi, "--undo --yes wiki", "into Docker's volume")
    assert "--undo wiki" in pi.attempt("edgek adopt --yes wiki").stdout
    assert "Docker has run front-nginx-1" in accepting_doubts(pi, "edgek adopt --undo --yes")
    assert_all_run_in_docker_again(site)
    pi.run("docker stop wiki-web-1 wiki-db-1")
    assert "Docker has the volumes" in pi.attempt(f"edgek apply -f {APPS}/wiki").stderr
    pi.run("docker start wiki-db-1 wiki-web-1")
    pi.settle()
    assert_nothing_is_lost(pi)


@pytest.mark.long
def test_an_interrupted_adoption_goes_on(site):
    pi, policies, _ = site
    for words in ("stopping it in Docker", "copying the volume", "starting it in edgek"):
        killed_at(pi, "--yes wiki", words)
    assert "sudo edgek adopt wiki" in pi.attempt("edgek doctor").stdout
    assert "wiki: adopted" in pi.run("edgek adopt --yes wiki")
    pi.settle()
    assert_nothing_is_lost(pi)
    pi.run("edgek adopt --undo --yes wiki")
    assert_nothing_is_lost(pi)
    assert pi.run(POLICIES) == policies


DOOR = "networks: {default: {name: door, external: true}}\n"
BEHIND_A_PROXY = {
    "porter/compose.yaml": DOOR
    + """
services:
  nginx:
    image: localhost/nginx:1
    ports: ["8001:80"]
    restart: always
    volumes: ["./sites:/etc/nginx/sites-enabled:ro"]
""",
    "porter/sites/all": """
server { listen 80 default_server; return 404; }
server { listen 80; server_name diary.test; location / { proxy_pass http://diary; } }
server { listen 80; server_name flows.test; location / { proxy_pass http://flows; } }
""",
    "diary/compose.yaml": DOOR
    + """
services:
  diary:
    image: localhost/nginx:1
    restart: always
    environment: {TRUSTED: "hunter2,172.*"}
    volumes: ["./sites:/etc/nginx/sites-enabled:ro"]
""",
    "diary/sites/all": """
geo $docker { 172.16.0.0/12 1; }
server { listen 80; if ($docker = "") { return 403; } return 200 diary; }
""",
    "flows/compose.yaml": DOOR
    + """
services:
  flows:
    image: postgres:17
    restart: always
    user: "1000:1000"
    stop_signal: SIGKILL
    entrypoint: [httpd, -f, -h, /data]
    volumes: ["/home/pi/.flows:/data", "/var/lib/flows:/library", "notes:/notes"]
volumes: {notes: }
""",
}
GROUP = ["diary-diary-1", "flows-flows-1", "porter-nginx-1"]
STARTS = f"docker inspect -f '{{{{.State.StartedAt}}}} {{{{.State.Running}}}}' {' '.join(GROUP)}"
VISIT = "curl -sfm 1 -H 'Host: {name}.test' {address}:8001"


def pages(host: Host) -> list[str]:
    visits = (VISIT.format(name=name, address=host.address) for name in ("diary", "flows"))
    return [host.attempt(visit).stdout.strip() for visit in visits]


@pytest.fixture(scope="module")
def door(site):
    """Three more projects, of which porter is the others' proxy. Each test mends one problem."""
    pi = site[0]
    pi.run("systemctl stop shop wiki; docker stop $(docker ps -q)")
    for name, text in BEHIND_A_PROXY.items():
        write(pi, f"{APPS}/{name}", text)
    write(pi, "/home/pi/.flows/index.html", "flows")
    pi.run(f"""chown -R pi: /home/pi/.flows {APPS}/{{diary,flows,porter}}
        install -d -o 1000 -g edgek -m 775 /var/lib/flows
        docker network create door
        for p in diary flows porter; do cd {APPS}/$p; docker compose up -d; done
        echo entry > entries.db; docker cp entries.db diary-diary-1:/; rm entries.db
        cd /var/lib/docker/volumes/flows_notes/_data; echo old > old; echo 1 > changed""")
    until(lambda: pages(pi) == ["diary", "flows"], "the proxy", PATIENCE_S)
    return pi


@pytest.mark.long
def test_a_path_that_cannot_be_granted_is_refused_in_the_plan_and_holds_its_group(door):
    before = door.run(STARTS)
    done = door.attempt("edgek adopt --yes diary")
    print(f"\n{done.stdout}")
    assert done.returncode == 1
    assert "flows: /home/pi/.flows cannot be granted" in done.stdout
    assert "sudo edgek adopt --alone diary porter" in done.stdout
    assert "diary-diary-1's TRUSTED has an address of Docker's network door" in done.stdout
    assert "hunter2" not in done.stdout
    assert "outside its mounts: /entries.db." in done.stdout
    assert door.run(STARTS) == before
    door.run(f"""cd {APPS}/flows; docker compose stop; mv /home/pi/.flows data
        sed -i 's,/home/pi/.flows,./data,' compose.yaml; docker compose up -d
        docker restart porter-nginx-1""")


@pytest.mark.long
def test_a_write_that_fails_is_found_before_anything_stops(door):
    before = door.run(STARTS)
    assert "/var/lib/flows as uid 1000" in door.run("edgek adopt --dry-run")
    done = door.attempt("edgek adopt --yes")
    assert "flows (uid 1000) could not write to /var/lib/flows: Permission denied" in done.stdout
    assert (done.returncode, door.run(STARTS)) == (1, before)
    assert "edgek-adopt" not in door.run("edgek get namespaces; edgek image ls")
    assert door.run(f"ls -A {APPS}/flows/data") == "index.html\n"
    door.run(f"sed -i 's,:/library,&:ro,' {APPS}/flows/compose.yaml")


@pytest.mark.long
def test_a_route_that_is_forbidden_afterwards_takes_the_whole_group_back(door):
    done = door.attempt("edgek adopt --yes --timeout 45s")
    assert "http://diary.test:8001 answers 403, and answered 200 before" in done.stdout, done.stdout
    assert (done.returncode, in_docker(door), pages(door)) == (1, GROUP, ["diary", "flows"])
    assert not door.get("pods -A")["items"]
    door.run(f"sed -i 's,/12 1;,& 10.42.0.0/16 1;,' {APPS}/diary/sites/all")


@pytest.mark.parametrize("arguments", ["flows", "--undo diary"])
@pytest.mark.long
def test_the_group_moves_as_one_and_the_printed_downtime_is_the_visitors(door, arguments):
    if "--undo" not in arguments:
        door.run("docker exec -u 0 flows-flows-1 sh -c 'echo 2 > /notes/changed'")
    visit = VISIT.format(name="flows", address=door.address)
    said = door.run(f"""
        while sleep 0.2; do {visit} > /dev/null && date +%s.%N; done > /var/visits 2>&1 &
        trap "kill $!" EXIT
        edgek adopt --yes {arguments}; sleep 2""")
    print(f"\n{said}")
    assert in_docker(door) == (GROUP if "--undo" in arguments else [])
    assert pages(door) == ["diary", "flows"]
    assert not door.get("restorepoints -A")["items"]  # One would have lengthened the downtime.
    seen_s = max(b - a for a, b in pairwise(map(float, door.run("cat /var/visits").split())))
    printed_s = float(re.search(r"http://flows.test:8001 +([\d.]+) s", said)[1])
    assert abs(printed_s - seen_s) < 5


@pytest.mark.long
def test_a_group_that_is_killed_half_way_is_finished_by_naming_one_project(door):
    assert door.run("docker exec flows-flows-1 cat /notes/old /notes/changed") == "old\n2\n"
    killed_at(door, "--yes", "flows: starting it in edgek")
    said = door.run("edgek adopt --yes porter")
    assert "The downtime is not known" in said
    assert (in_docker(door), pages(door)) == ([], ["diary", "flows"])


@pytest.mark.long
def test_a_project_goes_back_alone_if_the_person_chooses_that(door):
    said = door.run("edgek adopt --undo --yes --alone flows")
    assert "will not move with flows" in said
    assert "Warning: http://flows.test:8001" in said
    assert in_docker(door) == ["flows-flows-1"]
