"""A step with all that a seed has chosen for it, and its written form."""

import random
import re
from dataclasses import dataclass, replace

from tests.soak.accidents import ACCIDENTS
from tests.soak.owner import Owner
from tests.soak.steps import STEPS

STRUCK_SHARE = 0.15
LATER_SHARE = 0.5
FORM = "STEP[:CHOICE][+ACCIDENT:NODE@SECONDS][/later]"
_WRITTEN = re.compile(r"([\w-]+)(?::([\w-]+))?(?:\+([\w-]+):(node[12])@(\d*\.?\d+))?(/later)?")


@dataclass(frozen=True)
class Action:
    step: str
    choice: str = ""
    accident: str = ""
    node: str = ""  # which the accident strikes
    delay_s: float = 0.0
    later: bool = False  # The owner puts off the undo and the remedies.

    def __str__(self) -> str:
        text = f"{self.step}:{self.choice}" if self.choice else self.step
        if self.accident:
            text += f"+{self.accident}:{self.node}@{self.delay_s}"
        return f"{text}/later" if self.later else text


def parse(text: str) -> Action:
    found = _WRITTEN.fullmatch(text)
    if not found:
        raise ValueError(f"{text}: expected {FORM}")
    step, choice, accident, node, delay, later = found.groups("")
    if step not in STEPS:
        raise ValueError(f"{text}: the steps are {', '.join(sorted(STEPS))}")
    choices = sorted(set(STEPS[step].choices))
    if choice not in (choices or [""]):
        raise ValueError(f"{text}: the choices of {step} are: {', '.join(choices) or 'none'}")
    if accident and accident not in ACCIDENTS:
        raise ValueError(f"{text}: the accidents are {', '.join(ACCIDENTS)}")
    if accident and not STEPS[step].can_be_struck:
        raise ValueError(f"{text}: no accident can strike within {step}")
    return Action(step, choice, accident, node, float(delay or 0), bool(later))


def draw(rng: random.Random, owner: Owner) -> Action:
    """Choose among the steps that the owner can take now."""
    names = sorted(name for name, step in STEPS.items() if step.when(owner))
    (name,) = rng.choices(names, [STEPS[name].weight for name in names])
    action = Action(name, rng.choice(STEPS[name].choices or [""]), later=rng.random() < LATER_SHARE)
    if rng.random() < STEPS[name].cut_share:
        delay_s = round(rng.triangular(0.3, 4.0, 0.8), 1)
        return replace(action, accident="cut-power", node=owner.data_node(), delay_s=delay_s)
    if not STEPS[name].can_be_struck or rng.random() >= STRUCK_SHARE:
        return action
    accident = rng.choice([each for each in ACCIDENTS if each != "upgrade" or owner.may_upgrade()])
    node = rng.choice([owner.data_node(), owner.data_node(), owner.spare_node()])
    delay_s = round(rng.triangular(0.3, 6.0, 1.0), 1)
    return replace(action, accident=accident, node=node, delay_s=delay_s)
