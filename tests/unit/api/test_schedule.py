"""Cron lines mean what they mean in Kubernetes, and daylight saving loses and doubles nothing."""

import zoneinfo
from datetime import UTC, datetime

import pytest

from edgek.api import schedule


def at(text):
    return datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()


def following(line, start, count, zone=None):
    times, now, found = schedule.parse(line, schedule.time_zone(zone)), at(start), []
    for _ in range(count):
        now = times.next(now)
        found.append(f"{datetime.fromtimestamp(now, UTC):%m-%d %H:%M}")
    return found


@pytest.mark.parametrize(
    ("line", "days"),
    [  # January 1, 2027 is a Friday.
        ("0 0 13 * fri", [8, 13, 15]),
        ("0 0 */10 * MON", [4, 11, 18, 21]),
        ("0 0 4 * */6", [2, 3, 4, 9]),
        ("0 0 ? * 1", [4, 11]),
        ("0 0 2,* * 1", [4, 11]),
        ("0 0 * * 3/2", [6, 8, 13]),
        ("0 0 * jan 7", [3, 10]),
        ("@weekly", [3, 10]),
        ("@every 48h", [3, 5]),
    ],
)
def test_days(line, days):
    assert following(line, "2027-01-01", len(days)) == [f"01-{day:02} 00:00" for day in days]


def test_daylight_saving():
    def berlin(line, start):
        return following(line, start, 3, "Europe/Berlin")

    assert berlin("30 2 * * *", "2027-03-27") == ["03-27 01:30", "03-28 01:00", "03-29 00:30"]
    assert berlin("30 2 * * *", "2027-10-30") == ["10-30 00:30", "10-31 00:30", "11-01 01:30"]
    assert berlin("30 2 * * *", "2027-10-31T01:10")[0] == "11-01 01:30"
    assert berlin("30 * * * *", "2027-10-31") == ["10-31 00:30", "10-31 01:30", "10-31 02:30"]


@pytest.mark.parametrize("line", ["30 2 * * *", "*/20 2 * * *", "0,30 1-3 * * *", "@every 7h"])
@pytest.mark.parametrize("start", ["2027-03-26", "2027-10-29"])
def test_the_latest_time_is_the_one_that_stepping_finds(line, start):
    times, after = schedule.parse(line, schedule.time_zone("Europe/Berlin")), at(start)
    last = None
    for now in range(int(after), int(after) + 4 * 86400, 1000):
        while (step := times.next(last or after)) <= now:
            last = step
        assert times.latest(after, now) == last


def test_decades_of_missed_minutes_are_not_stepped_through():
    assert schedule.parse("* * * 1 *").latest(0, at("2027-06-01")) == at("2027-01-31T23:59")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("0 0 30 2 *", "never run, because month 2 has no day 30"),
        ("0 0 31 4,jun ?", "never run"),
        ("60 * * * *", "0-59 as the minute"),
        ("*/0 * * * *", "as the minute"),
        ("0 5-1 * * *", "as the hour"),
        ("0 0 L * *", "as the day of month"),
        ("0 0 * * 1#2", "as the day of week"),
        ("0 0 0 * * *", "five fields"),
        ("@reboot", "five fields"),
        ("", "five fields"),
        ("@every 5s", "at least 1m"),
        ("CRON_TZ=UTC 0 0 * * *", "spec.timeZone"),
    ],
)
def test_bad_lines(line, message):
    with pytest.raises(ValueError, match=message):
        schedule.parse(line)


@pytest.mark.parametrize("name", ["", "Local", "localtime", "Europe", "Mars/Olympus", "A/../b"])
def test_bad_zones(name):
    with pytest.raises(ValueError, match="expected a time zone"):
        schedule.time_zone(name)


def test_a_host_needs_no_zone_database():
    zoneinfo.reset_tzpath(())
    zoneinfo.ZoneInfo.clear_cache()
    try:
        assert following("@daily", "2027-01-01", 1, "Asia/Kolkata") == ["01-01 18:30"]
    finally:
        zoneinfo.reset_tzpath()
