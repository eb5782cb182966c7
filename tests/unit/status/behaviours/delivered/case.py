"""What a kind must deliver. Each module `cases_*.py` of this folder has a tuple `CASES`."""

import pkgutil
from collections.abc import Callable
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path

from tests.support.benches.clusterkit import Cluster

WARNING = "Warning"  # The object stays Settled, and has a warning.


@dataclass(frozen=True, kw_only=True)
class Case:
    """The functions run in their order on one cluster: the nodes n1, n2 and n3, with storage."""

    kind: str
    field: str  # The settings that ask, as the manual lists them: "`env`, `volumes`".
    when: str  # The fault, in a sentence. Cases may share one.
    healthy: Callable[[Cluster], object]  # Afterwards, everything is Settled without a warning.
    broken: Callable[[Cluster], object]
    mended: Callable[[Cluster], object] | None = None  # It follows the remedy.
    name: str = "web"  # The object that is judged, in the namespace default if it has one.
    state: str = "Unsettled"  # or Settling, or WARNING; Settled for what must raise no alarm
    words: str  # A part of the reason, or of the warning.
    remedy: str = ""  # A part of the remedy.
    causes: tuple[str, ...] = ()  # The kinds of the objects that the verdict names as causes.


def every_case():
    modules = (m.name for m in pkgutil.iter_modules([str(Path(__file__).parent)]))
    found = (import_module(f"{__package__}.{m}") for m in modules if m.startswith("cases_"))
    return [case for module in found for case in module.CASES]


def applied(*manifests, wait_s=0):
    """A step that applies the manifests, lets their pods become ready, and lets time pass."""

    def step(cluster):
        cluster.apply(*manifests)
        cluster.serve()
        cluster.advance(wait_s)

    return step


def steps(*each):
    return lambda cluster: [step(cluster) for step in each]


def later(seconds):
    """A step that moves the clock, and runs no controller."""
    return lambda cluster: cluster.move_to(cluster.mono + seconds)
