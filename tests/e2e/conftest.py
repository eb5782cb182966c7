"""Real hosts for e2e tests: one for all tests of a single host, three for those of a cluster. Each
set is made by `scripts/cluster up` when the first test asks for it, and removed at the end."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from edgek.client.failure import Failure
from tests.support import agent_socket, forked_cli, isolation, polling, privileges, starvation
from tests.support.paths import ROOT

CLUSTER = ROOT / "scripts" / "cluster"
# Two runs at once need two names, and so do two workers of one run.
NAME = f"e2e{isolation.process_number()}"
SEEN = (
    ("members",),
    ("status",),
    ("get", "pods,configmaps,deployments", "-A", "-o", "wide"),
    ("events", "-A"),
)


class Node:
    """One host of the cluster, driven as its operator would.

    A command is a new process of the host's `edgek`. The test's own questions are cheaper: those
    of `json` and `settled`, and the commands that only read while `polling` waits.
    """

    def __init__(self, fields: dict) -> None:
        self.name: str = fields["name"]
        self.address: str = fields["address"]
        self.state_dir = Path(fields["state_dir"])
        self.manifests_dir = Path(fields["manifests_dir"])
        self.projects_dir = Path(fields["projects_dir"])  # for users' folders, on the host's disk
        self.log = Path(fields["log"])
        self.socket = Path(fields["socket"])
        self.netns: str = fields["netns"]
        self.prefix: list[str] = fields["exec"]
        self.variables = dict(word.split("=", 1) for word in self.prefix[-2:])
        self.runs_this_checkout = self.variables["PATH"].startswith(f"{ROOT}/.venv/bin:")

    @property
    def agent_pid(self) -> int:
        return int((self.socket.parent / "agent.pid").read_text())

    def run(self, *argv: str, check: bool = True, timeout: float = 120, **kw):
        program, *arguments = argv
        is_question = polling.is_asking.get() and program == "edgek" and not kw
        if is_question and self.runs_this_checkout and forked_cli.can_run(arguments):
            done = forked_cli.run(arguments, self.netns, self.variables, timeout)
        else:
            done = subprocess.run(
                [*self.prefix, *argv], capture_output=True, text=True, timeout=timeout, **kw
            )
        if check and done.returncode != 0:
            raise self.failure(argv, f"exit {done.returncode}\n{done.stdout}{done.stderr}")
        return done

    def failure(self, argv: tuple[str, ...], what: object) -> AssertionError:
        return AssertionError(f"{' '.join(argv)}: {what}\n--- agent log\n{log_tail(self.log)}")

    def edgek(self, *argv: str, **kw) -> str:
        return self.run("edgek", *argv, **kw).stdout

    def json(self, *argv: str) -> dict:
        """Return what the command prints with `-o json`."""
        if argv[0] == "get" and self.runs_this_checkout:
            try:
                return agent_socket.get(self.socket, *argv[1:])
            except Failure as failure:
                raise self.failure(argv, failure) from None
        with polling.asking():
            return json.loads(self.edgek(*argv, "-o", "json"))

    def apply(self, text: str) -> str:
        return self.edgek("apply", "-f", "-", input=text)

    @polling.asking()
    def settled(self, timeout: str = "90s") -> None:
        """Wait until all has settled. A host that comes and goes is dismissed if the tests have
        taken that very host away on purpose. No other oscillation is."""
        deadline = time.monotonic() + int(timeout.removesuffix("s"))
        while time.monotonic() + 5 < deadline:
            if not self.run("edgek", "wait", "--settled", "--timeout=5s", check=False).returncode:
                return
            for entry in self.json("status")["unsettled"]:
                flaps = any("comes and goes" in f["evidence"] for f in entry.get("findings", ()))
                if flaps and taken_away(self.state_dir.parent.name, entry["name"]).exists():
                    self.edgek("dismiss", f"node/{entry['name']}")
        self.edgek("wait", "--settled", "--timeout=5s")

    def take_away(self) -> None:
        """Say that a test stops or isolates this host without `cluster`."""
        taken_away(self.state_dir.parent.name, self.name).touch()

    def seen(self) -> str:
        """What it thinks, for the report of a test that failed."""
        told = []
        for what in SEEN:
            try:
                done = self.run("edgek", *what, check=False, timeout=10)
                told.append(f"$ edgek {' '.join(what)}\n{done.stdout}{done.stderr}")
            except subprocess.TimeoutExpired:
                told.append(f"$ edgek {' '.join(what)}\n(no answer in 10 s)")
        return "\n".join([*told, "--- agent log", log_tail(self.log, 80)])

    def start_load(self, url: str, rate: int, seconds: int) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [*self.prefix, str(ROOT / ".venv/bin/python"), "-m", "tests.support.load", url,
             f"--rate={rate}", f"--seconds={seconds}"],
            stdout=subprocess.PIPE, text=True, cwd=ROOT,
        )  # fmt: skip


def taken_away(name: str, node: str) -> Path:
    """It exists once a test has taken that host away, and goes with the cluster."""
    return Path("/var/lib/edgek-clusters", name, f"taken-away-{node}")


def log_tail(path: Path, lines: int = 40) -> str:
    if not path.exists():
        return f"({path} is gone)"
    return "\n".join(path.read_text(errors="replace").splitlines()[-lines:])


def missing() -> str:
    """Why e2e tests cannot run here, or ""."""
    if reason := privileges.lacking():
        return reason
    for tool in ("podman", "crun", "ip", "nft", "setpriv", "newuidmap", "busybox", "debootstrap"):
        if shutil.which(tool) is None:
            return f"needs {tool} (scripts/test installs it)"
    if not (ROOT / ".venv" / "bin" / "edgek").exists():
        return "needs .venv (scripts/test makes it)"
    return ""


def cluster(*argv: str, name: str) -> str:
    """Runs scripts/cluster, as a person would; its standard output."""
    isolation.lock_name(f"cluster-{name}")
    if argv[0] == "up":
        starvation.clusters.add(name)
    elif argv[0] == "down":
        starvation.clusters.discard(name)
    elif argv[0] in ("kill", "restart", "cut"):
        for node in re.findall(r"\bnode\d+", " ".join(argv)):
            taken_away(name, node).touch()
    done = subprocess.run([CLUSTER, *argv, "--name", name], capture_output=True, text=True)
    assert done.returncode == 0, f"scripts/cluster {argv}: {done.stderr}"
    return done.stdout


@contextmanager
def hosts(count: int, name: str, *flags: str) -> Iterator[tuple[Node, ...]]:
    """That many real hosts, joined; gone afterwards."""
    why = missing()
    if why:
        pytest.skip(f"e2e: {why}")
    cluster("down", name=name)
    made = json.loads(cluster("up", "--nodes", str(count), *flags, name=name))
    try:
        yield tuple(Node(fields) for fields in made["nodes"])
    finally:  # also when the caller's own preparation of them failed
        cluster("down", name=name)


@pytest.fixture(scope="session")
def node() -> Iterator[Node]:
    with hosts(1, NAME) as (only,):
        yield only


@pytest.fixture
def clean(node: Node) -> Iterator[Callable[[], None]]:
    """A namespace of its own per test is not enough for names in DNS: delete what was made."""
    yield lambda: None
    node.run("edgek", "delete", "deployments,services,configmaps,secrets,pods", "--all",
             "--wait=true", check=False)  # fmt: skip


STARVED = pytest.StashKey[list[str]]()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    if not item.get_closest_marker("e2e"):
        return (yield)
    with starvation.watching() as item.stash[STARVED]:
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """A test that failed tells what every host thought: it may fail once in a hundred runs.
    It also tells whether one was starved, which alone earns it a second try."""
    report = yield
    if report.failed and item.stash[STARVED]:
        report.starved = list(item.stash[STARVED])
        report.sections.append(("starved hosts", "\n".join(report.starved)))
    if report.failed and call.when != "teardown":
        for node in nodes_of(item):
            report.sections.append((f"{node.name}", node.seen()))
    return report


def nodes_of(item: pytest.Item) -> list[Node]:
    """Return the hosts among a test's fixtures, which are known by their state directory."""
    values = getattr(item, "funcargs", {}).values()
    some = [node for value in values for node in (value if isinstance(value, tuple) else (value,))]
    return list({node.state_dir: node for node in some if hasattr(node, "state_dir")}.values())


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if "/e2e/" in str(item.fspath):
            item.add_marker(pytest.mark.e2e)
