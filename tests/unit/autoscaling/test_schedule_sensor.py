from datetime import datetime

from edgek.api.sensors import ScheduleSensor
from edgek.autoscaling.sensors import schedule
from tests.support.services.sensorkit import Surroundings


async def readings(times, **fields):
    environment, values = Surroundings(), []
    reader = schedule.reader(ScheduleSensor(replicas=5, **fields), environment)
    for time in times:
        environment.time = datetime.fromisoformat(time).timestamp()
        values.append((await reader.read()).value)
    return values


async def test_working_hours_follow_the_time_zone_and_a_clock_that_is_set_back():
    expected = {
        "2026-03-27T06:59:59Z": 0,
        "2026-03-27T07:00:00Z": 5,
        "2026-03-27T16:59:59Z": 5,
        "2026-03-27T17:00:00Z": 0,
        "2026-03-28T12:00:00Z": 0,  # On Saturday an end comes before the next start.
        "2026-03-30T06:00:00Z": 5,  # Summer time has begun.
        "2026-03-30T05:00:00Z": 0,
    }
    fields = {"start": "0 8 * * MON-FRI", "end": "0 18 * * *", "time_zone": "Europe/Berlin"}
    assert await readings(expected, **fields) == list(expected.values())


async def test_a_period_can_span_midnight_and_begin_at_an_end_time():
    times = ["2026-01-01T22:00Z", "2026-01-02T03:00Z", "2026-01-02T06:00Z"]
    assert await readings(times, start="0 22 * * *", end="0 6,22 * * *") == [5, 5, 0]
