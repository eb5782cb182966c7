"""Takes the table's projects through their life, and returns an answer for each question."""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from edgek.projects.compose.draft import SERVICE
from tests.docker import table
from tests.docker.table import PROJECTS, SERVICES

Shell = Callable[[str], subprocess.CompletedProcess[str]]
TIMEOUT_S = 150
ENDING = ("once", "never", "succeeds", "gives-up", "policy")


class Engine:
    """A host with the table's files in `folder`, which this process finds at `here`."""

    LOAD = UP = DOWN = EXEC = LOGS = ""

    def __init__(self, shell: Shell, address: str, folder: str, here: Path) -> None:
        self.shell, self.address, self.folder, self.out = shell, address, folder, here / "out"
        self.said = ""  # by the commands that started the projects
        table.write(here, folder)

    def run(self, script: str, project: str = "", round: int = 1) -> str:
        done = self.shell(f"cd {self.folder}/{project}; export WORD=word ROUND={round}; {script}")
        assert done.returncode == 0, f"{script} in {project}:\n{done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def states(self, project: str) -> dict[str, str]:
        """Return `running`, `unhealthy` or `exited CODE` for each service."""
        raise NotImplementedError

    def lines(self, file: str) -> list[str]:
        return (self.out / file).read_text().splitlines() if (self.out / file).exists() else []

    def wait(self, *files: str) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while missing := [file for file in files if not (self.out / file).exists()]:
            assert time.monotonic() < deadline, f"no service wrote {missing}"
            time.sleep(0.2)


class Docker(Engine):
    LOAD = "docker load -i"
    UP = "docker compose up -d"
    DOWN = "docker compose stop"
    EXEC = "docker compose exec -T {}"
    LOGS = "docker logs process-{}-1"

    def states(self, project: str) -> dict[str, str]:
        found = map(
            json.loads, self.run("docker compose ps -a --format json", project).splitlines()
        )
        return {
            each["Service"]: f"exited {each['ExitCode']}" if each["State"] == "exited"
            else "running" if each["Health"] in ("", "healthy") else "unhealthy"
            for each in found
        }  # fmt: skip


class Edgek(Engine):
    LOAD = "edgek image import"
    UP = "edgek apply -f ."
    DOWN = "edgek delete -f ."
    EXEC = "edgek exec -n process deploy/{} --"
    LOGS = "edgek logs -n process deploy/{}"

    def states(self, project: str) -> dict[str, str]:
        pods = json.loads(self.run(f"edgek get pods -n {project} -o json"))["items"]
        return {
            pod["metadata"]["labels"][SERVICE]: f"exited {end['exitCode']}"
            if (end := each["state"].get("terminated"))
            else "running" if each["ready"] else "unhealthy"
            for pod in pods
            for each in pod["status"]["containerStatuses"]
        }  # fmt: skip


def observe(engine: Engine) -> dict[str, str]:
    for image in table.TABLE["images"]:
        engine.run(f"{engine.LOAD} {image}.tar")
    with ThreadPoolExecutor() as pool:
        life = pool.submit(engine.run, engine.UP, "life")  # Docker waits for the dependencies.
        engine.said = "".join(engine.run(engine.UP, name) for name in PROJECTS if name != "life")
        engine.said += life.result()
        engine.wait("server.waits", "proxy.waits")
        engine.run(engine.UP, "update", round=2)
        engine.wait(*(f"{name}.seen" for name in SERVICES))
        seen = _inside(engine) | _ports(engine) | _commands(engine) | _life(engine)
        list(pool.map(lambda name: engine.run(engine.DOWN, name), PROJECTS))
    return dict(sorted((seen | _stops(engine)).items()))


def _inside(engine: Engine) -> dict[str, str]:
    lines = (
        (name, line.partition(":")) for name in SERVICES for line in engine.lines(f"{name}.seen")
    )
    return {f"{name}: {question}": answer.strip() for name, (question, _, answer) in lines}


def _ports(engine: Engine) -> dict[str, str]:
    def get(place: str) -> str:
        return engine.run(
            f"curl -sm3 {place.replace('HOST', engine.address)} || echo closed"
        ).strip()

    places = ("HOST:18080", "localhost:18080", "HOST:18081", "127.0.0.1:18081", "HOST:18083")
    seen = {f"outside: {place}": get(place) for place in places}
    client = get("HOST:18080/cgi-bin/client")
    seen["outside: the client's address is kept"] = "yes" if client == engine.address else "no"
    taken = Path(engine.out.parent, "taken")
    taken.mkdir()
    rival = {"image": "localhost/oracle-plain:1", "init": True, "ports": ["18080:80"]}
    rival["command"] = ["httpd", "-f", "-h", "/etc"]
    (taken / "compose.yaml").write_text(json.dumps({"services": {"rival": rival}}))
    engine.run(f"{engine.UP} || true", "taken")
    seen["outside: a port that a second project asks for"] = get("HOST:18080")
    engine.run(f"{engine.DOWN} || true", "taken")
    return seen


def _commands(engine: Engine) -> dict[str, str]:
    def words(script: str) -> list[str]:
        return engine.run(script, "process").split()

    ask = engine.EXEC.format("declared") + " sh -c 'id; pwd; echo $KEPT $HOME; exit 7' 2>/dev/null"
    return {
        "outside: exec": " ".join(words(f"{ask} || echo $?")),
        "outside: logs": " ".join(sorted(words(engine.LOGS.format("defaults")))),
    }


def _life(engine: Engine) -> dict[str, str]:
    deadline = time.monotonic() + 20  # An end is reported a moment after the service's last word.
    while (states := engine.states("life")) and time.monotonic() < deadline:
        if (
            all(states[name].startswith("exited") for name in ENDING)
            and states["sick"] != "running"
        ):
            break
        time.sleep(1)
    seen = {"migration: starts after a second up": str(len(engine.lines("migration.starts")))}
    for name in (*ENDING, "setup", "slow", "slow-image", "unchecked", "sick"):
        seen[f"{name}: state"] = f"{states[name]}, starts: {len(engine.lines(f'{name}.starts'))}"
    return seen


def _stops(engine: Engine) -> dict[str, str]:
    names = ("defaults", "declared", "replaced", "capable", "stubborn", "slow")
    engine.wait("follower.ended", "stubborn.alive", *(f"{name}.signals" for name in names))
    while alive := engine.lines("stubborn.alive"):
        time.sleep(1.5)
        if alive == engine.lines("stubborn.alive"):
            break
    signals = {name: engine.lines(f"{name}.signals")[0].split() for name in names}
    seen = {f"{name}: stop signal": signal for name, (signal, _) in signals.items()}
    grace = float(alive[-1]) - float(signals["stubborn"][1])
    seen["stubborn: killed after its grace period"] = "yes" if 1.5 < grace < 7 else f"{grace} s"
    is_last = float(signals["slow"][1]) >= float(engine.lines("follower.ended")[0])
    seen["slow: stops after what depends on it"] = "yes" if is_last else "no"
    return seen
