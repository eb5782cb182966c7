"""Runs one agent's trio tasks under the simulation's clock, and only when one of them can go on.

Trio allows one run in a thread, and ends it only from inside. A simulation needs one for each
agent, so this drives trio's run loop itself. It is the only place that uses trio's internals.
"""

from __future__ import annotations

import contextvars
from collections.abc import Awaitable, Callable, Sequence
from random import Random
from types import SimpleNamespace
from typing import Any

import trio
from trio._core import _run
from trio._core._instrumentation import Instruments

from edgek.errors import first_of
from tests.simulation.controllers.host import Broken

Patch = tuple[Any, str, Any]  # a module or class, the name of an attribute, and its replacement
ROUNDS_MAX = 20_000  # at one instant; more is a loop that never waits
_RUNNING = _run.GLOBAL_RUN_CONTEXT


class Patched:
    """Replaces attributes for the length of a block. It is far cheaper than `mock.patch`."""

    def __init__(self, patches: Sequence[Patch]) -> None:
        self._patches, self._before = patches, list[list[Any]]()

    def __enter__(self) -> None:
        self._before.append([getattr(place, name) for place, name, _ in self._patches])
        for place, name, value in self._patches:
            setattr(place, name, value)

    def __exit__(self, *_: object) -> None:
        for (place, name, _value), old in zip(self._patches, self._before.pop(), strict=True):
            setattr(place, name, old)


class Tasks:
    """Code outside the tasks that may wake one, as by setting an event, runs in `with tasks:`."""

    def __init__(self, now: Callable[[], float], alarm: Any, rng: Random, surroundings: Any):
        """`alarm.set(time)` must lead to `run`. Tasks run inside `with surroundings:`."""
        self._now, self._alarm, self._surroundings = now, alarm, surroundings
        self._order = Patched(((_run, "_ALLOW_DETERMINISTIC_SCHEDULING", True), (_run, "_r", rng)))
        self._outer = list[Any]()
        self._readable = trio.lowlevel.ParkingLot()
        self._runner = _run.Runner(
            clock=SimpleNamespace(
                start_clock=_nothing, current_time=now, deadline_to_sleep_time=lambda _: 0.0
            ),
            io_manager=SimpleNamespace(
                wait_readable=lambda _: self._readable.park(), process_events=_nothing,
                close=_nothing,
            ),
            entry_queue=SimpleNamespace(task=trio.sleep_forever, close=_nothing),
            asyncgens=SimpleNamespace(finalize_remaining=_nothing_awaited, close=_nothing),
            ki_manager=SimpleNamespace(close=_nothing), instruments=Instruments(()),
            system_context=contextvars.Context(), strict_exception_groups=True,
        )  # fmt: skip
        self._steps = _run.unrolled_run(self._runner, self._main, (), True)
        with self:
            next(self._steps)
        self.run()

    async def _main(self) -> None:
        async with trio.open_nursery() as self._nursery:
            await trio.sleep_forever()

    def __enter__(self) -> None:
        self._outer.append(getattr(_RUNNING, "runner", None))
        _RUNNING.runner = self._runner

    def __exit__(self, *_: object) -> None:
        if (outer := self._outer.pop()) is not None:
            _RUNNING.runner = outer
        else:
            _RUNNING.__dict__.clear()
        runner = self._runner
        self._alarm.set(self._now() if runner.runq else runner.deadlines.next_deadline())

    def start(self, task: Callable[..., Awaitable[object]], *arguments: object) -> None:
        with self:
            contextvars.Context().run(self._nursery.start_soon, task, *arguments)

    def mounts_changed(self) -> None:
        """The mount table is the only descriptor that a task waits for."""
        with self:
            self._readable.unpark_all()

    def run(self) -> None:
        """Run until all tasks wait. Raises what ends a task, as that would end the agent."""
        self._run()
        if (outcome := self._runner.main_task_outcome) is not None:
            try:
                outcome.unwrap()
            except ExceptionGroup as errors:
                raise first_of(errors) from None

    def _run(self) -> None:
        runner, now = self._runner, self._now()
        with self, self._order, self._surroundings:
            for _ in range(ROUNDS_MAX):
                if not runner.runq and runner.deadlines.next_deadline() > now:
                    return
                try:
                    self._steps.send(())
                except StopIteration:
                    return
        raise Broken(f"bug: these tasks never wait: {[task.name for task in runner.runq]}")

    def kill(self) -> None:
        """End all tasks, also shielded ones. Their agent is gone, so they change nothing more."""
        while self._runner.tasks:
            with self:
                self._nursery.cancel_scope.cancel()
                for task in list(self._runner.tasks):
                    status = task._cancel_status
                    while status is not None:
                        status._scope.shield, status = False, status.parent
            self._run()


def _nothing(*_: object) -> None:
    pass


async def _nothing_awaited(*_: object) -> None:
    pass
