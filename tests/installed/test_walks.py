"""An upgrade, an undo and a restore walk the data a few times, and never while the service is down.

The tests share their host, and each needs those before it.
"""

import pytest

from tests.installed.harness import library
from tests.installed.harness.seven_steps import needs_restic

pytestmark = [pytest.mark.long]


@pytest.fixture(scope="module")
def host(boot):
    host = boot("cellar")
    library.install(host, "--sample")
    library.start(host, 100)
    return host


def walks_of(host, command):
    """Return the jobs that walk the library or a copy of it, while the command runs."""
    with library.walks([host]) as walks:
        library.type_in(host, command)
        library.await_service(host)
    print(walks)
    assert walks.starts == 1
    assert library.of_workers(walks.down) == []
    return library.of_workers(walks.running)


def test_an_upgrade_measures_once_and_copies_once(host):
    assert walks_of(host, library.UPGRADE) == ["snapshot_cost", "send"]
    library.type_in(host, library.ACCEPT)


def test_an_undo_surveys_for_its_question_and_saves_the_present(host):
    before = library.fingerprint(host)
    library.make_mistake(host)
    assert walks_of(host, library.UNDO) == ["survey", "damage", "receive", "send"]
    assert library.fingerprint(host) == before


@needs_restic
def test_a_restore_lists_the_fetched_files_in_place_of_checking_them(host):
    library.type_in(host, library.PROTECT)
    before = library.fingerprint(host)
    library.make_mistake(host)
    assert walks_of(host, library.RESTORE) == ["keep", "survey", "receive", "send"]
    assert library.fingerprint(host) == before
