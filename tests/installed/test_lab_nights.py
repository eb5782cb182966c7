"""A lab's sweep and its service last through two nights, and results are read meanwhile.

The benches are shut down for the first night, and lose power for the second. Each of the sweep's
pods writes half of its results, and then waits until the test opens the gate for its index.
"""

from __future__ import annotations

import shlex
import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from hashlib import sha256

import pytest

from edgek.api.quantity import Quantity
from edgek.host.install import sample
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
from tests.support.network.netns import sh
from tests.support.polling import until, until_equal

pytestmark = [pytest.mark.long, pytest.mark.timeout(1500)]

COMPLETIONS, DATA_BYTES = 20, 200_000
SLOTS = 2  # on each host, so two nights interrupt eight pods
TRIES = 30  # For some seconds after a power cut, half of the requests go to the bench.
FIT = f"""
trap 'exit 143' TERM
cd /out
echo "index $JOB_COMPLETION_INDEX" | tee -a begun
head -c {DATA_BYTES} /dev/urandom > data
until timeout 3 wget -qO- "http://gate/$JOB_COMPLETION_INDEX" > /dev/null 2>&1; do sleep 1; done
sha256sum data | tee -a ended
"""
Files = dict[str, bytes]


@pytest.fixture(scope="module")
def lab(boot) -> list[Host]:
    return start_lab(boot, web=2)


@contextmanager
def visited(server: Host) -> Iterator[None]:
    """Ask the Service each second, and require an answer from a pod on the server each time."""
    url = f"http://{server.service_address('web')}/node"
    ask = f"ip netns exec {server.netns} curl --noproxy '*' -sm 1 {url}"
    over = threading.Event()

    def visit() -> int:
        visits = 0
        while not over.wait(1):
            answers = (sh(ask, check=False).strip() for _ in range(TRIES))
            assert "server" in answers, f"no answer from the server at {time.strftime('%X')}"
            visits += 1
        return visits

    with ThreadPoolExecutor() as pool:
        visitor = pool.submit(visit)
        try:
            yield
        finally:
            over.set()
        assert visitor.result()


def wait_for_full_slots(server: Host, since_s: float, done: Iterable[int]) -> list[dict]:
    def full() -> list[dict]:
        pods = [p for p in running(server, "job-name=fit", since_s) if index_of(p) not in done]
        is_full = Counter(map(node_of, pods)) == dict.fromkeys(("server", *BENCHES), SLOTS)
        return pods if is_full else []

    return until(full, lambda: server.run("edgek get pods -o wide"), PATIENCE_S)


def finish(server: Host, indexes: set[int]) -> None:
    server.run(f"edgek exec deploy/gate -- touch {' '.join(f'/www/{i}' for i in indexes)}")
    until_equal(lambda: server.get("job fit")["status"].get("succeeded"), len(indexes), PATIENCE_S)


def wait_for_a_replica_on_a_bench(server: Host, since_s: float) -> None:
    def is_spread() -> bool:
        nodes = sorted(map(node_of, running(server, "app=web", since_s)))
        return len(nodes) == 2 and nodes[0] in BENCHES and nodes[1] == "server"

    until(is_spread, lambda: server.run("edgek get pods -o wide"), PATIENCE_S)


def fetch_results(server: Host, to: str) -> dict[int, Files]:
    """Copy the volume as a user does, check that each index is whole, and return its files."""
    server.run(f"edgek volume cp results:/ {to}")
    (folder,) = server.path(to).glob("fit-*")
    found = {}
    for place in folder.iterdir():
        files = {file.name: file.read_bytes() for file in place.iterdir()}
        if place.name.startswith("failed-"):
            assert "ended" not in files, place.name
            continue
        assert files.keys() == {"begun", "data", "ended", "fit.log", "edgek-run.info"}, place.name
        assert files["begun"].decode() == f"index {place.name}\n"
        assert len(files["data"]) == DATA_BYTES
        assert files["ended"].decode() == f"{sha256(files['data']).hexdigest()}  data\n"
        assert files["fit.log"] == files["begun"] + files["ended"]
        found[int(place.name)] = files
    return found


def test_a_sweep_and_a_service_last_through_two_nights(lab: list[Host]) -> None:
    server, *benches = lab
    cpu = Quantity.parse(server.get("node server")["status"]["allocatable"]["cpu"])
    done: set[int] = set()
    read: dict[int, Files] = {}
    morning_s = 0
    with visited(server):
        server.run(
            f"edgek create job fit --image {sample.IMAGE} --completions {COMPLETIONS} "
            f"--requests cpu={cpu.milli // SLOTS}m --results /out=results "
            f"-- sh -c {shlex.quote(FIT)}"
        )
        for night, switch_off in enumerate((Host.shut_down, Host.cut_power)):
            done |= {index_of(pod) for pod in wait_for_full_slots(server, morning_s, done)}
            finish(server, done)
            wait_for_full_slots(server, morning_s, done)
            wait_for_a_replica_on_a_bench(server, morning_s)

            on_each(switch_off, benches)
            wait_until_the_benches_are_away(server)
            until_equal(
                lambda: [*map(node_of, running(server, "app=web", time.time()))],
                ["server", "server"],
                PATIENCE_S,
            )
            found = fetch_results(server, f"/root/night-{night}")
            assert found.keys() == done
            assert found.items() >= read.items()
            read = found
            assert server.status()["settled"]["state"] != "Unsettled"  # The queue is Settling.

            morning_s = int(time.time())
            on_each(Host.boot, benches)
        wait_for_a_replica_on_a_bench(server, morning_s)
        finish(server, set(range(COMPLETIONS)))
        server.run("edgek wait job/fit --for=condition=complete --timeout 60s")
        server.settle()

    found = fetch_results(server, "/root/end")
    assert found.keys() == set(range(COMPLETIONS))
    assert found.items() >= read.items()
    assert not [path for path in server.path("/root/end").glob(".*/**/*") if path.is_file()]
    job = server.get("job fit")
    assert (job["spec"]["backoffLimitPerIndex"], job["status"].get("failed", 0)) == (2, 0)
