"""The work, which is the same for every engine."""

from __future__ import annotations

import os
import signal
import statistics
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from time import monotonic
from typing import NamedTuple

import usagekit

from racekit import processes
from racekit.client import Address, answers
from racekit.commands import PATIENCE_S, RaceError, say
from racekit.engine import Engine, Orchestrator
from racekit.table import AT_LEAST, RECKONED, Figure
from tests.support.polling import poll, until

QUIET_SHARE = 0.15  # of one core
QUIET_WINDOW_S = 0.4
QUIET_WINDOWS = 3  # A kubelet looks at its containers once a second.
QUIET_WAIT_S = 15.0
REQUESTS_PER_S = 50
JOBS_AT_ONCE = 4
HOPELESS_S = 20.0  # A rolling update or the jobs are then reckoned from their pace.
FAILOVER_S_MAX = 45.0  # Kubernetes waits five minutes before it replaces a pod.
HEALTHY_S = 12.0  # Nomad's deployment is healthy by then.
MB_PER_MIB = 1.048576

Figures = Iterator[tuple[str, Figure]]
Times = tuple[float, float]  # wall time and processor time


@dataclass(frozen=True)
class Sizes:
    rounds: int = 5
    services: int = 20
    scaled: int = 30
    updated: int = 10
    jobs: int = 60
    rest_s: float = 70.0


SMALL = Sizes(rounds=1, services=3, scaled=3, updated=3, jobs=4, rest_s=3.0)


def median(samples: Sequence[Times]) -> Figure:
    return Figure([statistics.median(column) for column in zip(*samples, strict=True)])


def reckon_s(reached_s: dict[int, float], total: int) -> float:
    """Return when `total` would be reached, from the times at which smaller numbers were."""
    first, last = min(reached_s), max(reached_s)
    pace_s = (reached_s[last] - reached_s[first]) / (last - first)
    return reached_s[last] + (total - last) * pace_s


class Race:
    """The rows on one engine's hosts. Each yields its figures by their keys in the table."""

    def __init__(self, engine: Engine, sizes: Sizes) -> None:
        self.engine, self.sizes = engine, sizes
        self._services: dict[str, Address] = {}

    def _cpu_s(self) -> float:
        return sum(map(processes.cpu_s, self.engine.groups))

    def _quiet(self, windows: int = QUIET_WINDOWS) -> float:
        """Wait until the engine is quiet, and return its processor time when that began."""
        deadline, calm = monotonic() + QUIET_WAIT_S, [self._cpu_s()]
        while len(calm) <= windows and monotonic() < deadline:
            time.sleep(QUIET_WINDOW_S)
            used_s = self._cpu_s()
            is_calm = used_s - calm[-1] < QUIET_SHARE * QUIET_WINDOW_S
            calm = [*calm, used_s] if is_calm else [used_s]
        return calm[0]

    def _cleaned_up(self, windows: int = QUIET_WINDOWS) -> float:
        """Do the same after containers have ended, so that a delayed cleanup counts."""
        if self.engine.cleanup_delay_s:
            time.sleep(self.engine.cleanup_delay_s + QUIET_WINDOW_S)
        return self._quiet(windows)

    def _timed(
        self, work: Callable[[], object], end: Callable[[int], float], windows: int = QUIET_WINDOWS
    ) -> Times:
        cpu_s, began = self._cpu_s(), monotonic()
        work()
        return monotonic() - began, end(windows) - cpu_s

    def _running(self, groups: Sequence[Path] = ()) -> Counter[str]:
        return Counter(server.tag for server in processes.servers(groups or self.engine.groups))

    def _until_running(self, count: int, *tags: str) -> None:
        def is_reached() -> bool:
            running = self._running()
            return sum(running[tag] for tag in tags) == count

        until(is_reached, f"{count} of {tags[0]} run", PATIENCE_S, 0.05)

    def _until_answering(self, *addresses: Address) -> None:
        every_s = 0.005 if len(addresses) == 1 else 0.03
        for address in addresses:
            ask = partial(answers, self.engine.netns, address)
            until(ask, f"{address} answers", PATIENCE_S, every_s)

    def _add_services(self, count: int) -> None:
        names = [f"s{len(self._services) + number}" for number in range(count)]
        self._services |= {name: self.engine.submit(name) for name in names}
        self._until_answering(*(self._services[name] for name in names))

    def _scale(self, name: str, replicas: int, *other_tags: str) -> None:
        self.engine.scale(name, replicas)
        self._until_running(replicas, name, *other_tags)

    def _fill(self) -> None:
        """Have an orchestrator run all services, beside which the other rows are measured."""
        missing = self.sizes.services - len(self._services)
        if missing > 0 and isinstance(self.engine, Orchestrator):
            self._add_services(missing)
            self._quiet()

    def warm_up(self) -> None:
        self._add_services(1)
        self._quiet()

    def submit(self) -> Figures:
        add_one = partial(self._add_services, 1)
        samples = [self._timed(add_one, self._quiet, 1) for _ in range(self.sizes.rounds)]
        yield "submit", median(samples)

    def memory(self) -> Figures:
        self._fill()
        yield "memory", self._memory()

    def rest(self) -> Figures:
        self._fill()
        time.sleep(self.sizes.rest_s * 0.7)
        cpu_s, began = self._cpu_s(), monotonic()
        time.sleep(self.sizes.rest_s * 0.3)
        yield "rest_cpu", Figure([100 * (self._cpu_s() - cpu_s) / (monotonic() - began)])
        yield "rest_memory", self._memory()

    def _memory(self) -> Figure:
        servers = processes.servers(self.engine.groups)
        sizes: Counter[str] = Counter()
        for pid in self.engine.pids() - {p for each in servers for p in (each.httpd, each.shell)}:
            sizes[processes.program(pid)] += usagekit.memory_mb(pid) * MB_PER_MIB
        say(", ".join(f"{name} {size:.1f} MB" for name, size in sizes.most_common()))
        return Figure([sizes.total()])

    def kill(self) -> Figures:
        def kill(server: processes.Server) -> None:
            os.kill(server.shell, signal.SIGKILL)
            until(lambda: not processes.read(server.httpd, "cmdline"), "its end", every_s=0.002)
            self._until_answering(self._services[server.tag])

        self._fill()
        samples = []
        for name in list(self._services)[: self.sizes.rounds]:
            (victim,) = (each for each in processes.servers(self.engine.groups) if each.tag == name)
            samples.append(self._timed(partial(kill, victim), self._cleaned_up, 1))
        yield "kill", median(samples)

    def cold(self) -> Figures:
        self._fill()
        began, cpu_s = self.engine.restart()
        self._until_answering(*self._services.values())
        yield "cold", Figure([monotonic() - began, self._quiet() - cpu_s])

    def scale(self) -> Figures:
        self._fill()
        self.engine.submit("many", 1)
        self._until_running(1, "many")
        self._quiet()
        scale_to = partial(self._scale, "many")
        yield "scale_up", Figure(self._timed(partial(scale_to, self.sizes.scaled), self._quiet))
        yield "scale_down", Figure(self._timed(partial(scale_to, 0), self._cleaned_up))

    def update(self) -> Figures:
        self._fill()
        total = self.sizes.updated
        self.engine.submit("old", total)
        self._until_running(total, "old")
        self._quiet()
        with self._requests("old") as requests:
            cpu_s = self._cpu_s()
            took_s, updated = self._roll("old", "new", total)
            time.sleep(1.0)  # The last container's end can still lose requests.
        used_s = (self._cpu_s() if updated < total else self._cleaned_up()) - cpu_s
        mark = RECKONED if updated < total else ""
        yield "update", Figure([took_s, used_s * total / updated], mark)
        yield "lost", Figure([sum(not each.result() for each in requests), len(requests)])
        self._scale("old", 0, "new")
        self._cleaned_up()

    def _roll(self, name: str, tag: str, total: int) -> tuple[float, int]:
        """Return the update's time, and how many replicas it was seen to replace."""
        began, reached_s = monotonic(), {}
        self.engine.update(name, tag)
        while (took_s := monotonic() - began) < PATIENCE_S:
            running = self._running()
            if running[tag] == total and not running[name]:
                return monotonic() - began, total
            if running[tag]:
                reached_s.setdefault(running[tag], took_s)
            if took_s > HOPELESS_S and len(reached_s) > 1 and max(reached_s) < total:
                return reckon_s(reached_s, total), max(reached_s)
            time.sleep(0.05)
        raise RaceError(f"the update has not ended in {PATIENCE_S} s")

    @contextmanager
    def _requests(self, name: str) -> Iterator[list[Future[bool]]]:
        """Send requests meanwhile, each on a new connection and to the next of the addresses."""
        stop, netns = threading.Event(), self.engine.netns
        known: list[Address] = []
        requests: list[Future[bool]] = []

        def follow() -> None:
            nonlocal known
            for found in self.engine.addresses(name):
                known = found
                if stop.is_set():
                    return

        def ask(number: int, addresses: list[Address]) -> bool:
            return bool(addresses) and answers(netns, addresses[number % len(addresses)], 1.0)

        def send() -> None:
            while not stop.wait(1 / REQUESTS_PER_S):
                requests.append(pool.submit(ask, len(requests), known))

        with ThreadPoolExecutor(REQUESTS_PER_S) as pool:
            try:
                tasks = [pool.submit(follow)]
                self._until_answering(*until(lambda: known, f"{name} has an address"))
                tasks.append(pool.submit(send))
                yield requests
            finally:
                stop.set()
            for task in tasks:
                task.result()

    def typical(self) -> Figures:
        def start(name: str) -> None:
            self._until_answering(self.engine.submit_typical(name))
            until(partial(self.engine.is_ready, name), f"{name} is ready", PATIENCE_S, 0.05)

        self._fill()
        samples = []
        for number in range(min(3, self.sizes.rounds)):
            name = f"typical{number}"
            samples.append(self._timed(partial(start, name), self._cleaned_up, 1))
            self._scale(name, 0)  # Its probes would count in the next figure.
            self._cleaned_up()
        yield "typical", median(samples)

    def jobs(self) -> Figures:
        self._fill()
        total, cpu_s, began = self.sizes.jobs, self._cpu_s(), monotonic()
        with closing(self.engine.jobs(total, JOBS_AT_ONCE)) as successes:
            for count, _ in enumerate(successes, 1):
                took_s = monotonic() - began
                if count == total:
                    figure = Figure([took_s / count, (self._cleaned_up() - cpu_s) / count])
                    break
                if took_s > HOPELESS_S and count % JOBS_AT_ONCE == 0:
                    figure = Figure([took_s / count, (self._cpu_s() - cpu_s) / count], RECKONED)
                    break
            else:
                raise RaceError("the engine stopped reporting its jobs")
        yield "job", figure

    def power(self) -> Figures:
        groups = self.engine.groups
        total = 2 * len(groups)
        self.engine.submit("many", total)
        self._until_running(total, "many")
        time.sleep(HEALTHY_S)
        # The first host stays, because it has the only control plane of Kubernetes.
        victim = max(groups[1:], key=lambda group: self._running([group])["many"])
        others = [group for group in groups if group != victim]
        if not self._running([victim])["many"]:
            raise RaceError("all replicas are on the first host")
        cpu_s, began = sum(map(processes.cpu_s, others)), monotonic()
        with ThreadPoolExecutor(1) as thread:
            cut = thread.submit(self.engine.power_off, groups.index(victim))
            is_whole = poll(lambda: self._running(others)["many"] >= total, FAILOVER_S_MAX, 0.05)
            times = [monotonic() - began, sum(map(processes.cpu_s, others)) - cpu_s]
            cut.result()
        yield "power", Figure(times, "" if is_whole else AT_LEAST)


class Row(NamedTuple):
    measure: Callable[[Race], Figures]
    keys: tuple[str, ...]
    needs: type[Engine] = Orchestrator
    hosts: int = 1
    is_slow: bool = False


# They run in this order. `jobs` is the last on its host, because stopped jobs go on running.
ROWS = {
    "submit": Row(Race.submit, ("submit",), Engine),
    "memory": Row(Race.memory, ("memory",)),
    "rest": Row(Race.rest, ("rest_cpu", "rest_memory"), is_slow=True),
    "kill": Row(Race.kill, ("kill",)),
    "cold": Row(Race.cold, ("cold",)),
    "scale": Row(Race.scale, ("scale_up", "scale_down"), Engine),
    "update": Row(Race.update, ("update", "lost")),
    "typical": Row(Race.typical, ("typical",)),
    "jobs": Row(Race.jobs, ("job",), Engine),
    "power": Row(Race.power, ("power",), hosts=3, is_slow=True),
}
