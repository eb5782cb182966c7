"""Evidence that a test's host was starved: its agent was ready to run and got no processor.

The kernel counts that time for each thread (`/proc/PID/schedstat`). An agent that a test stops,
kills or cuts off does not wait for a processor, so it gives no evidence."""

import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

RUN = Path("/run/edgek-clusters")
WINDOW_S = 2.0  # A host that is silent for this long counts as dead.
SHARE = 0.9  # With a tenth of a core, hosts still keep their membership.
INTERVAL_S = 0.5

clusters: set[str] = set()  # Those that this process has started and not removed.


def starved(samples: deque[tuple[float, float]]) -> tuple[float, float] | None:
    """The seconds waited and the seconds passed, if the newest samples show starvation. A sample is
    a time and all that the agent has waited until then."""
    now, waited = samples[-1]
    for then, before in reversed(samples):
        if now - then >= WINDOW_S:
            return (waited - before, now - then) if waited - before >= SHARE * WINDOW_S else None
    return None


def agents() -> Iterator[tuple[str, int, float]]:
    """Each running agent's host, its process id, and the seconds that it has waited."""
    for file in [file for name in list(clusters) for file in RUN.glob(f"{name}/*/agent.pid")]:
        try:
            pid = int(file.read_text())
            waited_ns = int(Path(f"/proc/{pid}/schedstat").read_text().split()[1])
        except OSError, ValueError:
            continue
        yield file.parent.name, pid, waited_ns / 1e9


@contextmanager
def watching() -> Iterator[list[str]]:
    """A list that gets a sentence for each time that an agent is starved meanwhile."""
    evidence: list[str] = []
    seen: dict[int, deque[tuple[float, float]]] = {}
    done = threading.Event()

    def watch() -> None:
        while not done.wait(INTERVAL_S):
            for host, pid, waited in agents():
                samples = seen.setdefault(pid, deque(maxlen=10))
                samples.append((time.monotonic(), waited))
                if found := starved(samples):
                    evidence.append(
                        f"{time.strftime('%T')} the agent of {host} waited {found[0]:.1f} s of "
                        f"{found[1]:.1f} s for a processor"
                    )
                    samples.clear()

    thread = threading.Thread(target=watch, name="starvation", daemon=True)
    thread.start()
    try:
        yield evidence
    finally:
        done.set()
        thread.join()
