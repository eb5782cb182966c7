"""Results, checks of copies and probes between this edgek on node1 and the last release."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from edgek.api.levels import LEVEL, LEVEL_MIN
from tests.e2e.conftest import NAME as E2E
from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.releases import checked_out, command, copied, level_in_use
from tests.support import release
from tests.support.paths import ROOT
from tests.support.polling import until

NAME = f"j{E2E}"[:8]
WAIT_S = 200
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git"),
]


@pytest.fixture
def released() -> Iterator[Path]:
    with checked_out(release.LIVE) as folder:
        yield folder


def sweep(through: Node, name: str, runner: Node) -> None:
    """Run a Job of two indexes on `runner`, with the claim `results`."""
    options = "--image=localhost/edgek-hello:1", "--completions=2", "--requests=cpu=10m"
    program = "sh", "-c", f"echo {name}$JOB_COMPLETION_INDEX | tee /out/row"
    words = "create", "job", name, *options, "--results=/out=results", "--dry-run", "-o", "json"
    job = json.loads(through.edgek(*words, "--", *program))
    job["spec"]["template"]["spec"]["nodeSelector"] = {"kubernetes.io/hostname": runner.name}
    through.apply(json.dumps(job))
    through.edgek("wait", "--for=condition=complete", f"job/{name}", f"--timeout={WAIT_S}s")


def rows(node: Node) -> list[str]:
    """Return the results in the node's own volume."""
    return sorted(f.read_text().strip() for f in node.state_dir.glob("volumes/pvc-*/*/*/row"))


def test_results_and_checks_work_in_both_directions_and_after_the_upgrade(released: Path) -> None:
    with hosts(2, NAME, f"--checkout=2={released}") as (new, old):
        sweep(old, "a", old)
        new.edgek("volume", "move", "results", new.name, check=False)  # It may be there already.
        sweep(new, "b", old)
        assert rows(new) == ["a0", "a1", "b0", "b1"]
        old.edgek("volume", "move", "results", old.name)
        sweep(old, "c", new)
        assert rows(old) == ["a0", "a1", "b0", "b1", "c0", "c1"]

        head = {"apiVersion": "edgek.dev/v1", "kind": "VolumeReplica"}
        spec = {"claimName": "results", "nodeName": new.name}
        new.apply(json.dumps({**head, "metadata": {"name": "results"}, "spec": spec}))
        for node, checkout in ((new, released), (old, ROOT)):
            until(lambda n=node: copied(n, "results"), "the first pass is complete", WAIT_S)
            node.run(command(checkout), "protect", "--check", timeout=WAIT_S)
        for node in (new, old):
            check = node.json("get", "volumereplica/results")["status"]["check"]
            files = 6 + 6 + 2  # rows, logs, and edgek-run.info of the two pods on the new host
            assert (check["files"], check.get("differing")) == (files, None)
            until(lambda n=node: " ok" in n.edgek("members"), "the path is probed", WAIT_S)

        assert [level_in_use(node) for node in (new, old)] == [LEVEL_MIN] * 2
        cluster("restart", old.name, f"--checkout={ROOT}", name=NAME)
        sweep(new, "d", new)
        assert rows(old) == [f"{job}{index}" for job in "abcd" for index in (0, 1)]
        assert [level_in_use(node) for node in (new, old)] == [LEVEL] * 2
