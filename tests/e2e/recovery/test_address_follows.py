"""A visitor on the LAN keeps to one address while a project fails over and moves back."""

import json
import re
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.projects import import_image
from tests.e2e.harness.volumes import shell
from tests.support.polling import until_equal

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

NAME = "address"
ADDRESS, OTHER = "10.90.0.150", "10.90.0.151"
VISITOR = "10.90.0.250"
SERVE = "mkdir -p /www; test -e /www/id || hostname > /www/id; sync; exec httpd -f -vv -h /www"


def server(*ports: str, **keys: object) -> dict:
    usual = {"image": "localhost/diary:1", "restart": "always", "stop_grace_period": "0s"}
    return {**usual, "command": ["sh", "-c", SERVE], "ports": ports, **keys}


SHOP = {
    "services": {
        "web": server("8080:80", volumes=["www:/www"]),
        "side": server("8081:80", "127.0.0.1:8082:80"),
    },
    "volumes": {"www": {}},
}
PLAIN = {"services": {"web": server("9090:80")}}


def visit(address: str, port: int) -> str:
    """Return the page that a client on the switch gets, or ""."""
    fetch = "timeout", "3", "busybox", "wget", "-Y", "off", "-qO-", f"http://{address}:{port}/id"
    command = "ip", "netns", "exec", f"ek-{NAME}-sw", *fetch
    return subprocess.run(command, capture_output=True, text=True).stdout


def say(node: Node, command: str, code: int | None = 0) -> str:
    done = node.run(*command.split(), check=False, input="", timeout=300)
    print(f"{node.name}$ {command}\n{done.stdout}{done.stderr}")
    assert code in (None, done.returncode)
    return done.stdout + done.stderr


def up(node: Node, folder: Path, project: dict, address: str = "", code: int = 0) -> str:
    extension = {"x-edgek": {"address": address}} if address else {}
    (folder / "compose.yaml").write_text(json.dumps(project | extension))
    return say(node, f"edgek compose -f {folder}/compose.yaml up -d", code)


def pods(node: Node) -> dict[str, str]:
    items = node.json("get", "pods", "-A")["items"]
    return {pod["metadata"]["uid"]: pod["spec"].get("nodeName") for pod in items}


def carries(node: Node) -> bool:
    return ADDRESS in node.run("ip", "-br", "address").stdout


def test_the_address_follows_a_failover_and_the_move_back() -> None:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name, hosts(2, NAME) as (one, two):
        top = Path(name)
        plug = f"ip -n ek-{NAME}-sw address add {VISITOR}/24 dev br0"
        subprocess.run(plug.split(), check=True)
        top.chmod(0o777)
        import_image(one, top, "1")
        shell(one, top, "mkdir shop plain")
        page = give_the_address(one, two, top)
        back = fail_over(one, two, page)
        move_back(one, two, page, back)

        up(one, top / "shop", SHOP, OTHER)
        until_equal(lambda: (visit(OTHER, 8080), bool(visit(OTHER, 8081))), (page, True))
        until_equal(lambda: visit(ADDRESS, 8080), "")
        up(one, top / "shop", SHOP)
        until_equal(lambda: visit(OTHER, 8080), "")


def give_the_address(one: Node, two: Node, top: Path) -> str:
    up(one, top / "shop", SHOP)
    up(one, top / "plain", PLAIN)
    until_equal(lambda: bool(visit(one.address, 8080)), True)
    page, before = visit(one.address, 8080), pods(one)
    assert "the address of the host node2" in up(one, top / "shop", SHOP, two.address, code=1)
    up(one, top / "shop", SHOP, ADDRESS)
    assert "belongs to the project shop" in up(one, top / "plain", PLAIN, ADDRESS, code=1)
    until_equal(lambda: (visit(ADDRESS, 8080), carries(one), carries(two)), (page, True, False))
    until_equal(lambda: bool(visit(ADDRESS, 8081)), True)
    assert VISITOR in say(one, "edgek compose -p shop logs side"), "it sees its client's address"
    assert not visit(ADDRESS, 8082)
    assert not visit(ADDRESS, 9090)
    assert visit(one.address, 8080) == page
    assert pods(one) == before
    assert "nodePort" not in json.dumps(one.json("get", "services", "-A"))
    assert "the published ports of plain are" in say(one, "edgek protect --replicas --yes")
    return page


def fail_over(one: Node, two: Node, page: str) -> str:
    """Return the command that moves back."""
    cluster("kill", one.name, name=NAME)
    until_equal(lambda: bool(visit(two.address, 9090)), True, 180)
    said = say(two, "edgek node failover node1 --yes")
    assert f"plain/web (port 9090) has changed from {one.address} to {two.address}" in said
    assert "The address of shop" not in said
    until_equal(lambda: (visit(ADDRESS, 8080), bool(visit(ADDRESS, 8081))), (page, True))
    assert "When node1 has returned, `edgek status` says how to move back." in said
    back = "edgek project move --back node1"
    assert "node1 has not returned" in say(two, back, code=1)
    return back


def move_back(one: Node, two: Node, page: str, back: str) -> None:
    cluster("restart", one.name, name=NAME)
    until_equal(lambda: back in one.edgek("status", check=False), True, 120)
    assert "run on another host: plain, shop" in say(one, "edgek status", code=None)
    assert visit(ADDRESS, 8080) == page
    assert "add --yes" in say(one, back, code=1)
    said = say(one, f"{back} --yes")
    assert f"plain/web (port 9090) has changed from {two.address} to {one.address}" in said
    until_equal(lambda: set(pods(one).values()), {one.name})
    until_equal(lambda: (visit(ADDRESS, 8080), carries(one), carries(two)), (page, True, False))
    assert visit(one.address, 9090)
    assert "`edgek status` still reports the lost writes" in said
    status = say(one, "edgek status", code=None)
    say(one, re.findall(r"`(edgek project dismiss shop)`", status)[0] + " plain")
    one.settled()
    assert back not in say(one, "edgek status")
    assert "No project has to move back" in say(one, back)
