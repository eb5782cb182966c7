"""Docker's recorded answers, and those that edgek must give. As a program, it records again."""

from __future__ import annotations

import json
import os

import yaml

from tests.docker.run import Docker, Edgek, observe
from tests.docker.table import FIXTURES
from tests.installed.harness.host import Host

FILE = FIXTURES / "recording.json"
DIFFERENCES: list[dict] = yaml.safe_load((FIXTURES / "differences.yaml").read_text())


def recorded() -> dict[str, str]:
    return json.loads(FILE.read_text())["answers"]


def of_docker(host: Host) -> dict[str, str]:
    folder = "/home/oracle/docker"
    answers = observe(Docker(host.attempt, host.address, folder, host.path(folder)))
    host.run("docker ps -aq | xargs docker rm -f")
    return answers


def compare(edgek: Edgek) -> None:
    answers, expected = observe(edgek), recorded()
    node = json.loads(edgek.run("edgek get nodes -o json"))["items"][0]
    podman = int(
        node["status"]["nodeInfo"]["containerRuntimeVersion"].split("://")[1].split(".")[0]
    )
    for difference in DIFFERENCES:
        expected |= difference["answers"] if difference.get("podman", podman) == podman else {}
    wrong = [
        f"{question}: {answers.get(question)!r}, expected {expected.get(question)!r}"
        for question in sorted({*answers, *expected})
        if answers.get(question) != expected.get(question)
    ]
    wrong += [
        f"apply did not warn: {difference['warning']}"
        for difference in DIFFERENCES
        if difference.get("warning", "") not in edgek.said
    ]
    assert not wrong, "\n".join(["see fixtures/docker/differences.yaml", *wrong])


def main() -> None:
    host = Host(f"test{os.getpid()}-docker")
    host.up(docker=True)
    try:
        ask = "docker version -f '{{.Server.Version}}'; docker compose version --short"
        versions = dict(zip(("docker", "compose"), host.run(ask).split(), strict=True))
        FILE.write_text(json.dumps(versions | {"answers": of_docker(host)}, indent=1) + "\n")
    finally:
        host.down()


if __name__ == "__main__":
    main()
