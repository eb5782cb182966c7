"""`down -v` and `up` during a probation, in a project that keeps other data, such as a folder."""

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.controllers.settled import UNSETTLED
from tests.support.benches.groupkit import database
from tests.support.benches.rollbackkit import PROBATION_S
from tests.unit.projects.updates.versions import NEW, VersionedProject, db, service


def web(number):
    return service("web", number, volume={"persistentVolumeClaim": {"claimName": "files"}})


def test_a_new_volume_does_not_hold_up_the_update():
    tables = database()[0]
    site = VersionedProject(tables, tables.replace("tables", "files"), db(), web(1))
    site.up(db())
    site.up(web(2))
    site.down()
    site.delete(PersistentVolumeClaim, "tables")
    site.work()
    site.up(tables, db(), web(2))
    assert (site.state().phase, site.running()) == ("Probation", NEW)
    assert site.verdict(site.deployment("web")).state != UNSETTLED
    site.fail()
    site.work(PROBATION_S + 1)
    assert "web:1" not in site.started, "a failure does not rewind the remaining data"
