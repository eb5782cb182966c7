"""A restore stops a database to save its present data."""

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.stored.holds import Cause, Hold
from edgek.controllers.storage import switch
from edgek.projects.updates import history
from edgek.projects.updates.points import point_requests
from tests.unit.projects.updates.grouped import WithHistory


def test_a_client_without_data_stops_as_soon_as_its_database_does():
    bench = WithHistory()
    point = bench.take()
    own = history.of("default", bench.snapshot)
    bench.commit(*point_requests.ask_restore(own, "1", bench.now, point))
    bench.advance(5)
    assert not bench.why_held(bench.pod_of("web"))

    volumes = bench.snapshot.list(PersistentVolume)
    bench.commit(*switch.hold(volumes, Hold(Cause.SNAPSHOT).encode(), bench.snapshot))

    assert bench.why_held(bench.pod_of("web")) == "its project is being restored"
