"""A Bench whose node keeps a history, with the steps that its tests share."""

from contextlib import contextmanager

import attrs

from edgek.api.machinery import times
from edgek.api.pod import (
    ContainerState,
    ContainerStateRunning,
    ContainerStateTerminated,
    ContainerStateWaiting,
    ContainerStatus,
)
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.store.edits.authors import CONTROLLER, WRITER
from edgek.status.behaviours import registry
from edgek.status.settledness.recorder import Recorder
from tests.support.benches.controllerkit import NODE, Bench


@contextmanager
def written_by(writer):
    token = WRITER.set(writer)
    try:
        yield
    finally:
        WRITER.reset(token)


class HistoryBench(Bench):
    def boot(self):
        super().boot()
        self.transitions = Recorder(NODE, self.snapshot)
        self.cache.observe(
            lambda obj, prev: self.transitions.observe(obj, prev, self.cache.event, self.now)
        )

    def _commit(self, loop, key, result):
        with written_by(CONTROLLER + loop.controller.name):
            super()._commit(loop, key, result)

    def verdict(self, obj):
        return registry.settled(self.snapshot.find(obj.key), self.snapshot, self.now)

    def why(self, obj):
        return "\n".join(registry.explain(self.snapshot.find(obj.key), self.snapshot, self.now))

    def summary(self):
        return registry.summary(self.snapshot, self.now)

    def findings(self):
        return [(key, f) for key, verdict in self.summary().objects for f in verdict.findings]

    def see_away(self, *names, cut_off=False, stalls=False):
        """Make exactly these nodes unreachable."""
        away = {name: Away(self.now) for name in names}
        since = Away(self.now) if cut_off else None
        self.cache.present(NodeLiveness(away, cut_off=since, stalls=stalls))
        self.transitions.absences.look(self.now)

    def start_again(
        self, pod, restarts, *, ran_s=3, reason="Error", waiting=None, timed=True, code=3
    ):
        """The pod's container has just exited, and runs again unless it is `waiting`."""
        at = times.from_epoch(self.now)
        started = times.from_epoch(self.now - ran_s)
        ended = ContainerStateTerminated(
            exit_code=code, reason=reason, started_at=started, finished_at=at if timed else None
        )
        state = ContainerState(running=ContainerStateRunning(started_at=at))
        status = ContainerStatus(
            name=pod.spec.containers[0].name, ready=True, restart_count=restarts, state=state,
            last_state=ContainerState(terminated=ended),
        )  # fmt: skip
        if waiting:
            state = ContainerState(waiting=ContainerStateWaiting(reason=waiting))
            status = attrs.evolve(status, ready=False, state=state)
        self._status(pod, ready=status.ready, phase="Running", container_statuses=(status,))
