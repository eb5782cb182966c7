"""`edgek create cronjob` says when the first run is."""

import time
from datetime import UTC, datetime

import pytest

from edgek.cli.objects.creating.job import describe_schedule

NOW = datetime(2027, 1, 8, 15, tzinfo=UTC).timestamp()


@pytest.fixture(autouse=True)
def in_los_angeles(monkeypatch):
    with monkeypatch.context() as patched:
        patched.setenv("TZ", "PST8")
        time.tzset()
        yield
    time.tzset()


def test_the_default_zone_is_named_with_the_readers_time():
    assert describe_schedule("30 2 * * *", None, NOW) == (
        "Its schedule is in UTC (--time-zone sets another zone). "
        "The next run is at 2027-01-08 18:30 PST, your local time."
    )


def test_a_chosen_zone_counts():
    said = describe_schedule("30 2 * * *", "Europe/Berlin", NOW)
    assert "in Europe/Berlin. The next run is at 2027-01-08 17:30 PST" in said


def test_a_zone_that_only_the_agent_knows_has_no_time():
    assert describe_schedule("@daily", "Mars/Base", NOW) == "Its schedule is in Mars/Base."
