"""The list of steps, and the decorator that adds one."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from tests.soak.owner import Owner

Run = Callable[..., Iterator[None] | None]  # A long step yields where the rules are to be checked.


@dataclass(frozen=True)
class Step:
    run: Run
    weight: float
    when: Callable[[Owner], object]
    choices: Sequence[str]  # for its argument; one that is repeated is likelier
    can_be_struck: bool
    cut_share: float  # how often the power is cut within it, besides the usual accidents


STEPS: dict[str, Step] = {}


def step(
    weight: float,
    when: Callable[[Owner], object] = lambda _: True,
    choices: Sequence[str] = (),
    *,
    can_be_struck: bool = True,
    cut_share: float = 0.0,
) -> Callable[[Run], Run]:
    """Add a function as a step, which is drawn by its weight among those whose `when` holds."""

    def add(run: Run) -> Run:
        name = run.__name__.replace("_", "-")
        STEPS[name] = Step(run, weight, when, choices, can_be_struck, cut_share)
        return run

    return add
