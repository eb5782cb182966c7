"""Builds what the journal would answer."""

from edgek.api import event_facts as facts
from edgek.api.machinery import times
from edgek.cluster.journal.occurrence import Occurrence, Past, Subject
from edgek.cluster.replication.hlc import Stamp
from edgek.status.timeline.stays import RUNS_PODS

MIDNIGHT = times.to_epoch(times.parse("2027-01-08T00:00:00Z"))
COLLECTOR = Subject("Deployment", "shop", "collector", "d1")


def at(clock):
    hours, minutes = clock.split(":")
    return MIDNIGHT + 3600 * int(hours) + 60 * int(minutes)


class Night:
    """Occurrences get their stamps in the order in which they are added."""

    def __init__(self):
        self.occurrences, self.gaps = [], []

    def add(self, clock, host, about, reason, *, owner=None, message="", warning=False, **known):
        last = self.occurrences[-1].stamp if self.occurrences else Stamp(0, 0)
        stamp = max(Stamp(int(at(clock) * 1000), 0), last._replace(counter=last.counter + 1))
        self.occurrences.append(
            Occurrence(
                host=host,
                stamp=stamp,
                last_stamp=stamp,
                at=at(clock),
                last_at=at(clock),
                about=about,
                owner=owner or about,
                type="Warning" if warning else "Normal",
                reason=reason,
                message=message,
                facts={getattr(facts, name.upper()): str(it) for name, it in known.items()},
                component=RUNS_PODS if about.kind == "Pod" else "",
            )
        )

    def of_host(self, clock, name, reason, by="", **more):
        self.add(clock, by or name, Subject("Node", "", name), reason, **more)

    def of_pod(self, clock, host, reason, name="collector-1", owner=COLLECTOR, uid="", **more):
        pod = Subject("Pod", owner.namespace, name, uid or f"uid-{name}")
        self.add(clock, host, pod, reason, owner=owner, **more)

    def exit(self, clock, host, code=1, owner=COLLECTOR, run=0, **more):
        known = {"container": owner.name, "exit_code": code, "run": run, **more}
        self.of_pod(clock, host, facts.EXITED, owner=owner, warning=code != 0, **known)

    def change(self, clock, about=COLLECTOR, **more):
        known = {"action": facts.UPDATED, "via": facts.API, "user": "root", **more}
        self.add(clock, "cellar", about, facts.CHANGED, **known)

    def past(self):
        return Past(tuple(self.occurrences), tuple(self.gaps))

    async def gather(self, namespace, since):
        inside = (
            it for it in self.occurrences if not namespace or it.about.namespace in ("", namespace)
        )
        return Past(tuple(it for it in inside if it.at >= since), tuple(self.gaps))


def bad_night():
    night = Night()
    night.of_host("01:00", "roof", facts.MEMORY_SHORT)
    night.of_host("02:58", "attic", facts.DISK_FULL, message="0 B is free on the disk of /srv")
    for run, clock in enumerate(("03:00", "03:01", "03:02", "03:04", "03:06")):
        night.of_pod(clock, "attic", "Started")
        night.exit(clock, "attic", 28, run=run)
        night.of_pod(clock, "attic", "BackOff", warning=True)
    for by in ("cellar", "roof"):
        night.of_host("03:40", "attic", facts.HOST_GONE, by, cause=facts.SILENT)
    night.of_pod("03:41", "cellar", facts.TAINT_EVICTED)
    way = {"from_host": "attic", "to_host": "cellar", "old_pod": "collector-1"}
    night.of_pod(
        "03:41", "cellar", facts.MOVED, "collector-2", cause="silent", ready_after_s=3, **way
    )
    night.of_host("07:12", "attic", facts.BOOTED, clean=facts.FALSE)
    for by in ("roof", "cellar"):
        night.of_host("07:12", "attic", facts.HOST_BACK, by)
    night.change("08:30", image="collector:4")
    return night
