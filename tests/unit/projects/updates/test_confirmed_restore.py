"""A restore that a person has confirmed needs no dismissal, and neither does what it has mended."""

import pytest

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import Condition
from edgek.controllers.storage import emptied, losses
from edgek.projects.updates.points import retention
from edgek.status.explain.hosts import shortages
from edgek.status.explain.updates import rewinds
from tests.support.benches.controllerkit import NODE
from tests.unit.projects.updates.grouped import WithHistory


class Owned(WithHistory):
    def ask(self, *arguments, **options):
        self.now += 10
        return super().ask(*arguments, **options)

    def tables(self):
        return self.snapshot.get(PersistentVolumeClaim, "default", "tables")

    def said(self):
        return self.verdict(self.tables())

    def confirm(self, point):
        return self.restore(point, is_confirmed=True).request

    def empty(self, last_copy_at):
        self.now += 10
        self.commit(*emptied.report(self.tables(), last_copy_at, self.now, node="n2", entry="e"))


def test_it_is_a_warning_for_a_day_and_its_point_stays():
    bench = Owned()
    request = bench.confirm(bench.take())
    said = bench.said()
    assert request.is_confirmed
    assert said.state == "Settled"
    assert f"`edgek project restore default {request.point}`" in said.warnings[0].remedy
    assert said.changes_in_s == pytest.approx(rewinds.WARNING_S, abs=60)

    bench.now += rewinds.WARNING_S
    bench.take()
    assert (bench.said().state, bench.said().warnings) == ("Settled", ())
    assert [loss.point for loss in bench.losses()] == [request.point]
    assert retention.removable("default", bench.snapshot) == []
    short = Condition(type="DiskPressure", status="True")
    assert request.point in shortages.warning(short, "room", NODE, bench.snapshot).remedy
    assert request.point not in shortages.warning(short, "room", "other", bench.snapshot).remedy


@pytest.mark.parametrize("options", [{}, {"is_confirmed": True, "discards": True}])
def test_any_other_restore_is_unsettled_also_after_a_confirmed_one(options):
    bench = Owned()
    assert not bench.restore(bench.take(), **options).request.is_confirmed
    assert bench.said().state == "Unsettled"
    undo = bench.confirm(bench.take()).point
    assert bench.said().state == "Unsettled"
    assert undo in bench.said().remedy


def test_an_emptying_is_unsettled_whenever_the_data_has_been_through_it():
    bench = Owned()
    full = bench.take()
    bench.empty(bench.now)
    empty = bench.take()
    assert "`edgek project restore default --at now`" in bench.said().remedy
    assert "only in" not in bench.said().reason

    undo = bench.confirm(full).point
    assert bench.said().state == "Settled"
    assert losses.EMPTIED in {loss.reason for loss in bench.losses()}
    mended = bench.take()
    for point in (mended, empty, mended, undo, mended):
        bench.confirm(point)
        assert bench.said().state == ("Settled" if point == mended else "Unsettled")


def test_a_restore_does_not_mend_a_later_emptying():
    bench = Owned()
    point = bench.take()
    last_copy_at = bench.now + 1
    bench.confirm(point)
    bench.empty(last_copy_at)
    assert bench.said().state == "Unsettled"
