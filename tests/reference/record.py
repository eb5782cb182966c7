"""Records what Kubernetes does in each scenario. Run it with scripts/reference."""

from __future__ import annotations

import signal
import sys
from concurrent.futures import ThreadPoolExecutor

from tests.reference.driver import SCENARIOS, Driver, recording
from tests.reference.sides import Kubernetes
from tests.support.server import kubernetes


def main(prefixes: list[str]) -> None:
    if why := kubernetes.why_not():
        sys.exit(f"scripts/reference {why} (see --help)")
    names = [name for name in SCENARIOS if name.startswith(tuple(prefixes) or "")]
    if not names:
        sys.exit(f"no scenario starts like that; there are: {', '.join(SCENARIOS)}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # It stops the control plane too.
    pool = ThreadPoolExecutor(len(names))
    with kubernetes.control_plane() as plane:
        header = f"# Recorded from Kubernetes {plane.version()} by scripts/reference.\n"

        def record(name: str, side: Kubernetes) -> None:
            recording(name).write_text(header + Driver(side, name).play())
            print(f"recorded {name}", flush=True)

        sides = {name: Kubernetes(plane, name) for name in names}
        results = {name: pool.submit(record, name, side) for name, side in sides.items()}
        failed = [f"{name}: {r.exception()!r}" for name, r in results.items() if r.exception()]
    if failed:
        sys.exit("\n".join(failed))


if __name__ == "__main__":
    main(sys.argv[1:])
