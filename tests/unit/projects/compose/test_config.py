"""`edgek compose config` prints the model without an agent, by the global flags."""

import json

import pytest
from click.testing import CliRunner

from edgek.cli.root import edgek
from tests.support.objects.files import write

TEXT = """\
services:
  web:
    build: .
    command: echo $$HOME
    ports: ["${PORT:-80}:80"]
    logging: {driver: local}
    stop_grace_period: 90s
    volumes: [./site:/site]
  db: {image: "db:${TAG:-1}", volumes: [data:/data]}
  tool: {image: tool, profiles: [tools], depends_on: [db]}
volumes: {data: , unused: }
"""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    files = {"compose.yaml": TEXT, "more.txt": "services: {db: {image: other}}", "x/.env": "TAG=2"}
    write(tmp_path / "shop", files)
    monkeypatch.chdir(tmp_path / "shop")
    monkeypatch.setenv("EDGEK_SOCKET", str(tmp_path / "no.sock"))
    return tmp_path / "shop"


def compose(line):
    return CliRunner().invoke(edgek, ["compose", *line.split()], catch_exceptions=False).stdout


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("config -q", ""),
        ("config --services", "db web"),
        ("--profile tools config --services", "db tool web"),
        ("config --profiles", "tools"),
        ("config --volumes", "data"),
        ("config --images tool", "db:1 tool"),
        ("-p n --env-file x/.env config --images", "db:2 n-web"),
        ("-f compose.yaml -f more.txt config --images", "other shop-web"),
        ("-f compose.yaml --project-directory x config --images", "db:2 x-web"),
    ],
)
def test_lists(line, words):
    assert compose(line).split() == words.split()


@pytest.mark.parametrize("flag", ["", "--no-interpolate"])
def test_the_output_reads_back_as_the_same_model(folder, flag):
    model = json.loads(compose("config --format json"))
    web = model["services"]["web"]
    assert (web["command"], web["stop_grace_period"]) == (["echo", "$$HOME"], "1m30s")
    assert web["logging"] == {"driver": "local"}
    assert web["volumes"][0]["source"] == str(folder / "site")
    compose(f"config {flag} -o ../flat.yaml")
    assert ("${PORT:-80}" in (folder.parent / "flat.yaml").read_text()) == bool(flag)
    assert json.loads(compose("-f ../flat.yaml config --format json")) == model
