"""Reduces the steps of a failure to those that it needs."""

from collections.abc import Callable
from dataclasses import replace

from tests.soak.actions import Action


def shorten(actions: list[Action], still_fails: Callable[[list[Action]], bool]) -> list[Action]:
    """Leave out ever smaller runs of steps, and then each accident. The last step stays."""
    size = len(actions) - 1
    while size:
        position = 0
        while position + size < len(actions):
            fewer = actions[:position] + actions[position + size :]
            if still_fails(fewer):
                actions = fewer
            else:
                position += size
        size //= 2
    for position, action in enumerate(actions):
        calmer = actions.copy()
        calmer[position] = replace(action, accident="", node="", delay_s=0.0)
        if action.accident and still_fails(calmer):
            actions = calmer
    return actions
