"""The seeds of a simulation test.

CI takes a tenth of them, always from 0. `scripts/test --long` takes all, from the EDGEK_FIRST_SEED
that it derives from the commit. EDGEK_SEEDS=100..200 picks others for all such tests."""

import math
import os
from random import Random

FIRST = int(os.environ.get("EDGEK_FIRST_SEED", "0"))


def share(count: int) -> int:
    """How many of `count` seeds this run takes."""
    return count if os.environ.get("EDGEK_LONG") else math.ceil(count / 10)


def seeds(count: int) -> range:
    """This run's share of `count` seeds, or what EDGEK_SEEDS names (both ends included)."""
    usual = f"{FIRST}..{FIRST + share(count) - 1}"
    first, _, last = os.environ.get("EDGEK_SEEDS", usual).partition("..")
    return range(int(first), int(last or first) + 1)


def drawn_steps(total: int, count: int, shuffle: int | str = 0) -> list[int]:
    """Choose one of `total` steps for each of `seeds(count)`, and no step twice."""
    order = Random(shuffle).sample(range(total), total)
    return [order[seed % total] for seed in seeds(count)[:total]]
