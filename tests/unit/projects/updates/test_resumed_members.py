"""An update that goes on after `down` and `up` has only the members that took part in it."""

from unittest.mock import Mock

import pytest

from edgek.api.kinds.restorepoint import WorkloadVersion
from edgek.api.pod import PodTemplateSpec
from edgek.api.stored import update_record
from edgek.api.stored.group_record import PROBATION, ROLLED_BACK, Group
from edgek.projects.updates.records import good_template

OPEN = Group(policy="images", phase=PROBATION, leader="one", members=("db",), snapshot="second")
EARLIER = Group(policy="images", phase=ROLLED_BACK, members=("app",), snapshot="first")


def entry(name, group):
    update = update_record.Update(
        number=12, first=12, state=group.phase, since=0.0, revision="r", group=group
    )
    records = {f"{update_record.PREFIX}one": update.text()}
    return WorkloadVersion(
        kind="Deployment", name=name, uid=name, template=PodTemplateSpec(), records=records
    )


@pytest.mark.parametrize(("of_app", "members"), [(OPEN, ("db", "app")), (EARLIER, ("db",))])
def test_an_equal_number_alone_makes_no_member(of_app, members):
    entries = [entry("db", OPEN), entry("app", of_app)]
    history = Mock()
    history.spec.workloads = entries
    snapshot = Mock(find=lambda key: Mock(metadata=Mock(uid=key.name)))
    snapshot.list.return_value = []
    group = good_template._resumed(entries[0], history, snapshot).group
    assert (group.members, group.was_down) == (members, True)
