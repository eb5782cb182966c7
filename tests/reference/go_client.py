"""Runs the program in fixtures/go-client. `scripts/reference --go` records Kubernetes' answers."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from pathlib import Path

from tests.installed.harness import cache
from tests.reference import exchanges
from tests.support.server import kubernetes

RECORDING = "go/answers"


def play(kubeconfig: Path, cases: list[str], *flags: str) -> dict[str, dict]:
    """The flattened answers by 'CASE | STEP', with the content type that each request had."""
    samples = [
        {"case": case, "plural": exchanges.kind_of(case).plural, "object": exchanges.sample(case)}
        for case in cases
    ]
    argv = [cache.go_client(), kubeconfig, *flags]
    text = json.dumps(samples, separators=(",", ":"))
    done = subprocess.run(argv, input=text, stdout=subprocess.PIPE, text=True, timeout=600)
    done.check_returncode()
    return {
        line["step"]: {"head": line["head"], "sent": line["sent"]}
        | exchanges.flatten(line["answer"] or None)
        for line in map(json.loads, done.stdout.splitlines())
    }


def main() -> None:
    if why := kubernetes.why_not():
        sys.exit(f"scripts/reference {why} (see --help)")
    cache.go_client()  # It needs this machine's network.
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # It stops the server too.
    with kubernetes.control_plane(controllers=False) as plane:
        header = f"# Recorded from Kubernetes {plane.version()} by scripts/reference --go.\n"
        answers = play(plane.kubeconfig, list(exchanges.OBJECTS), "--kubelet")
    exchanges.recording(RECORDING).write_text(header + exchanges.dumps(answers))


if __name__ == "__main__":
    main()
