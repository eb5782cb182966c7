"""Two editors each run a sweep with inputs, from a laptop, through a night and a power cut.

The benches are shut down for the night, and later all three hosts lose power. Each pod writes down
its arguments, waits until the test opens the gate for its index, and then reads all its inputs.
Ada's script fails for two of her lines. She corrects it at once, and retries them in the end.
"""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path

import pytest

from edgek.api.quantity import Quantity
from edgek.host.install import sample
from edgek.storage.inputs.listing import BYTES_MAX
from tests.installed.harness.host import PATIENCE_S, Host
from tests.installed.harness.lab import (
    BENCHES,
    index_of,
    node_of,
    on_each,
    running,
    start_lab,
    wait_until_the_benches_are_away,
)
from tests.installed.harness.rig import Rig
from tests.support.network.laptop import EDGEK, Laptop
from tests.support.polling import until, until_equal

pytestmark = [pytest.mark.long, pytest.mark.timeout(1500)]

INDEXES, BAD = 12, {1, 4}
SLOTS = 2  # on each host
DATA_BYTES = 3_000_000
SCRIPT = """trap 'exit 143' TERM
printf '%s\\n' "$@" >> /out/arguments
if touch /in/new 2> /dev/null; then exit 4; fi
{fault}
until timeout 3 wget -qO- "http://gate.default/$WHO-$JOB_COMPLETION_INDEX" > /dev/null 2>&1; do
  sleep 1
done
cd /in
find . -type f | sort | xargs sha256sum >> /out/read
"""
FAULT = 'if [ "$1" = --rate=0 ]; then echo "division by zero"; exit 3; fi'
Files = dict[str, bytes]


class Editor:
    """A person with a namespace of the same name, a laptop, and a folder with a sweep."""

    def __init__(self, name: str, server: Host, laptop: Laptop, bad: set[int]) -> None:
        self.name, self.laptop, self.bad = name, laptop, bad
        self.folder = laptop.home / "fit"
        self.read: dict[int, Files] = {}  # the results that have been fetched so far
        server.run(f"edgek create namespace {name}")
        laptop.keep(name, server.run(f"edgek user create {name} --role edit --namespace {name}"))
        lines = [f"{shlex.join(self.arguments(index))}\r\n" for index in range(INDEXES)]
        self.write("params.txt", f"\ufeff# rate and title\r\n\r\n{''.join(lines)}".encode())
        self.write("data/samples", os.urandom(DATA_BYTES))
        self.write("fit.sh", SCRIPT.format(fault=FAULT).encode())
        self.write(".dockerignore", b"*.private\n")
        self.write("notes.private", b"left out")
        self.write(".git/HEAD", b"left out")

    def write(self, path: str, data: bytes) -> None:
        (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / path).write_bytes(data)

    def arguments(self, index: int) -> list[str]:
        return [f"--rate={0 if index in self.bad else index + 1}", f"{self.name}'s $(HOME); *"]

    def sums(self) -> bytes:
        """Return what the script writes down if its inputs are the folder as it is now."""
        sent = (".dockerignore", "data/samples", "fit.sh", "params.txt")
        lines = (f"{sha256((self.folder / it).read_bytes()).hexdigest()}  ./{it}\n" for it in sent)
        return "".join(lines).encode()

    def edgek(self, command: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        argv = (EDGEK, *self.laptop.options(self.name, "server"), *shlex.split(command))
        return self.laptop.run("env", "-C", str(self.folder), *argv, check=check)

    def refusal(self, command: str) -> str:
        done = self.edgek(command, check=False)
        assert done.returncode, done
        return " ".join(done.stderr.split())

    def sent_bytes(self) -> int:
        return int(self.laptop.run("cat", "/sys/class/net/eth0/statistics/tx_bytes").stdout)

    def fetch_results(self) -> dict[int, Files]:
        """Copy the volume, check that nothing fetched before has changed, and return it."""
        to = Path(tempfile.mkdtemp(dir=self.laptop.home)) / "results"
        self.edgek(f"volume cp results:/ {to}")
        (folder,) = to.glob("fit-*")
        found = {}
        for place in folder.iterdir():
            files = {file.name: file.read_bytes() for file in place.iterdir()}
            if place.name.startswith("failed-"):
                assert "read" not in files, f"{place.name} has done its work too"
            else:
                found[int(place.name)] = files
        assert found.items() >= self.read.items()
        self.read = found
        return found


@pytest.fixture(scope="module")
def lab(boot) -> list[Host]:
    return start_lab(boot)


@pytest.fixture(scope="module")
def editors(lab: list[Host], tmp_path_factory) -> Iterator[list[Editor]]:
    server = lab[0]
    cable = Rig(f"test{os.getpid()}-laptop")
    try:
        cable.up_without_system(server.switch.removeprefix("edgek-switch."))
        yield [
            Editor(name, server, Laptop(cable.netns, tmp_path_factory.mktemp(name)), bad)
            for name, bad in (("ada", BAD), ("ben", set()))
        ]
    finally:
        cable.down()


def digest_of(job: dict) -> str:
    volumes = job["spec"]["template"]["spec"]["volumes"]
    (digest,) = (volume["inputs"]["digest"] for volume in volumes if "inputs" in volume)
    return digest


def wait_for_full_slots(server: Host, since_s: float, done: set[str]) -> set[str]:
    """Return the gates at which the pods wait, such as ada-3."""

    def gates() -> set[str]:
        pods = running(server, "job-name=fit", since_s)
        hosts = {f"{pod['metadata']['namespace']}-{index_of(pod)}": node_of(pod) for pod in pods}
        waiting = hosts.keys() - done - {f"ada-{index}" for index in BAD}
        is_full = Counter(map(hosts.get, waiting)) == dict.fromkeys(("server", *BENCHES), SLOTS)
        return waiting if is_full else set()

    return until(gates, lambda: server.run("edgek get pods -A -o wide"), PATIENCE_S)


def open_gates(server: Host, gates: set[str]) -> None:
    """After a power cut, the gate's container may not run yet."""
    touch = f"edgek exec deploy/gate -- touch {' '.join(f'/www/{gate}' for gate in gates)}"
    until(lambda: not server.attempt(touch).returncode, "the gates are open", PATIENCE_S)


def wait_for_successes(server: Host, count: int) -> None:
    def succeeded() -> int:
        return sum(job["status"].get("succeeded", 0) for job in server.get("jobs -A")["items"])

    until_equal(succeeded, count, 2 * PATIENCE_S)


def fetched(editors: list[Editor]) -> set[str]:
    return {f"{it.name}-{index}" for it in editors for index in it.fetch_results()}


def assert_made_by(files: Files, arguments: list[str], job: dict, sums: bytes) -> None:
    """The pod has run once with these arguments and inputs, and its folder names them."""
    assert files.keys() == {"arguments", "read", "fit.log", "edgek-run.info"}
    assert files["arguments"].decode().splitlines() == arguments
    assert files["read"] == sums
    about = json.loads(files["edgek-run.info"])
    (container,) = about["containers"]
    assert about["job"] == job["metadata"]["name"]
    assert (container["args"], container["image"]) == (arguments, sample.IMAGE)
    assert container["inputs"] == {"/in": digest_of(job)}


def assert_kept_apart(server: Host, reader: Editor, owner: Editor) -> None:
    """The reader gets nothing of the owner's, not even with the digest, on a host that has it."""
    for command in ("get job fit", "logs job/fit", f"volume cp results:/ {reader.laptop.home}/x"):
        assert "forbidden" in reader.refusal(f"{command} -n {owner.name}").lower()
    job = server.get(f"job fit -n {owner.name}")
    pod = job["spec"]["template"]["spec"] | {"nodeSelector": {"kubernetes.io/hostname": "server"}}
    pod["containers"][0] |= {"command": ["ls", "/in"], "resources": {}}
    peek = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "peek"}}
    reader.laptop.keep("peek.json", json.dumps(peek | {"spec": {"template": {"spec": pod}}}))
    reader.edgek(f"apply -f {reader.laptop.home}/peek.json")

    def why() -> str:
        return reader.edgek("why job/peek", check=False).stdout

    until(lambda: "no host has" in why(), why, PATIENCE_S)
    (waiting,) = server.get(f"pods -l job-name=peek -n {reader.name}")["items"]
    assert waiting["status"]["phase"] == "Pending"
    reader.edgek("delete job peek")


def test_inputs_that_are_too_large_or_change_are_refused(lab, editors, tmp_path: Path) -> None:
    ada, _ = editors
    create = f"create job refused --image {sample.IMAGE} --inputs {tmp_path}=/in -- true"
    with (tmp_path / "huge").open("wb") as huge:
        huge.truncate(BYTES_MAX + (1 << 30))
    said = ada.refusal(create)
    assert f"the limit is {BYTES_MAX >> 30} GiB" in said
    assert "huge" in said
    assert ".dockerignore" in said
    (tmp_path / "huge").unlink()

    over = threading.Event()
    with (tmp_path / "growing").open("wb", buffering=0) as growing:

        def append() -> None:
            while not over.wait(0.001):
                growing.write(b"more\n")

        (writer := threading.Thread(target=append)).start()
        try:
            said = ada.refusal(create)
        finally:
            over.set()
            writer.join()
    assert "growing changed during the upload" in said
    assert not lab[0].find("job refused -n ada")


def test_two_sweeps_last_through_a_night_and_a_power_cut(lab, editors) -> None:
    server, *benches = lab
    ada, ben = editors
    cpu = Quantity.parse(server.get("node server")["status"]["allocatable"]["cpu"])
    for editor in editors:
        editor.edgek(
            f"create job fit --image {sample.IMAGE} --inputs .=/in --each params.txt "
            f"--env WHO={editor.name} --requests cpu={cpu.milli // SLOTS}m --results /out=results "
            "-- sh /in/fit.sh"
        )
    first_sums = {editor: editor.sums() for editor in editors}
    ada.write("fit.sh", SCRIPT.format(fault="").encode())
    ben.write("data/samples", b"His sweep must not see this.")

    done: set[str] = set()
    morning_s = 0
    for hosts, switch_off in ((benches, Host.shut_down), (lab, Host.cut_power)):
        done |= wait_for_full_slots(server, morning_s, done)
        open_gates(server, done)
        wait_for_successes(server, len(done))
        interrupted = wait_for_full_slots(server, morning_s, done)
        assert {gate.partition("-")[0] for gate in interrupted} == {"ada", "ben"}
        on_each(switch_off, hosts)
        if server not in hosts:
            wait_until_the_benches_are_away(server)
            assert fetched(editors) == done
        morning_s = int(time.time())
        on_each(Host.boot, hosts)

    open_gates(server, {f"{editor.name}-{index}" for editor in editors for index in range(INDEXES)})
    wait_for_successes(server, 2 * INDEXES - len(BAD))
    ben.edgek(f"wait job/fit --for=condition=complete --timeout {PATIENCE_S}s")
    ada.edgek(f"wait job/fit --for=condition=failed --timeout {PATIENCE_S}s")
    assert ada.fetch_results().keys() == set(range(INDEXES)) - BAD
    assert "edgek retry job/fit" in ada.edgek("why job/fit", check=False).stdout

    before = ada.sent_bytes()
    ada.edgek("retry job/fit --inputs .=/in --follow")
    assert ada.sent_bytes() - before < DATA_BYTES / 10
    retry = server.get("job fit-retry-1 -n ada")
    assert retry["status"]["succeeded"] == len(BAD)
    for editor in editors:
        first = server.get(f"job fit -n {editor.name}")
        assert digest_of(first) != digest_of(retry)
        results = editor.fetch_results()
        assert results.keys() == set(range(INDEXES))
        for index, files in results.items():
            job, sums = (retry, ada.sums()) if index in editor.bad else (first, first_sums[editor])
            assert_made_by(files, editor.arguments(index), job, sums)

    assert_kept_apart(server, ada, ben)
    assert_kept_apart(server, ben, ada)
