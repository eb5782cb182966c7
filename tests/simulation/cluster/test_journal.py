"""The journal of Events on several hosts: copies, bounds, clocks, disks and gaps."""

from itertools import pairwise
from random import Random

import pytest
import trio

from edgek.cluster.journal import bounds, task
from tests.simulation.cluster.journals import DAY, HOUR, play
from tests.simulation.seeds import seeds


@pytest.fixture
def run(tmp_path, monkeypatch):
    return lambda story, *names, **site: play(story, tmp_path, monkeypatch, *names, **site)


@pytest.mark.parametrize("seed", seeds(100))
def test_every_event_is_told_once_and_in_order_while_one_host_at_a_time_fails(run, seed):
    rng = Random(seed)

    async def story(site):
        told, down = [], None
        for step in range(120):
            host = rng.choice([it for it in site if it.is_up])
            match rng.choice(["event"] * 6 + ["stop", "clock", "wait", "ask"]):
                case "event":
                    told.append((host.name, str(step)))
                    host.record(str(step), reason=rng.choice("xyz"))
                case "stop" if down is None:
                    down = host
                    await host.stop(is_clean=rng.random() < 0.3, is_noticed=rng.random() < 0.7)
                case "stop":
                    await down.boot()
                    down = None
                    await trio.sleep(151)  # The others write their copies.
                case "clock":
                    host.skew_s = rng.choice([0, -5 * HOUR, -400 * DAY, 30 * DAY])
                    if host.skew_s >= 0:
                        told.append((host.name, str(step)))
                        host.record(str(step), reason="ClockJumped")
                case "wait":
                    await trio.sleep(rng.choice([1, 100, HOUR]))
                case "ask":
                    await check(host, told, down)
            await trio.sleep(4)
        await check(next(it for it in site if it.is_up), told, down)

    async def check(host, told, down):
        past = await host.past(500 * DAY)
        found = [(it.host, it.message) for it in past.occurrences]
        assert len(set(found)) == len(found)
        assert set(found) <= set(told)
        for name in "abcd":
            own = [it for it in told if it[0] == name]
            if missing := set(own) - set(found):  # Its copy lies on the host that is down.
                assert down is not None, missing
                assert name in {gap.host for gap in past.gaps}, missing
            assert [it for it in found if it[0] == name] == [it for it in own if it not in missing]

    run(story, "abcd")


def test_the_story_of_a_dead_host_comes_from_a_full_time_host_on_one_connection(run):
    async def story(site):
        a, older, part_time, full_time = site
        for number in range(5):
            a.record(str(number))
            await trio.sleep(1)
        assert [it.dialed for it in site] == [0, 0, 0, 1]
        await a.stop(is_clean=False)
        assert await part_time.messages() == list("01234")
        assert await full_time.gaps() == [("a", "COPY_ONLY"), ("b", "OLDER_RELEASE")]
        assert (a.dialed, older.dialed) == (0, 0)
        await full_time.stop()
        assert await part_time.gaps() == [("a", "AWAY"), ("b", "OLDER_RELEASE"), ("d", "AWAY")]

    run(story, "abcd", older="b", part_time="c")


def test_a_host_that_has_just_died_delays_the_answer_by_less_than_a_second(run, autojump_clock):
    async def story(site):
        a, b, _ = site
        await b.stop(is_clean=False, is_noticed=False)
        began = trio.current_time()
        assert await a.gaps() == [("b", "NO_ANSWER")]
        assert trio.current_time() - began < 1

    run(story, clock=autojump_clock)


def test_events_wait_for_a_host_that_can_take_them(run):
    async def story(site):
        a, b = site
        await b.stop()
        a.record("alone")
        await trio.sleep(HOUR)
        await b.boot()
        await trio.sleep(1)
        await a.stop(is_clean=False)
        assert await b.messages() == ["alone"]

    run(story, "ab")


@pytest.mark.parametrize(
    ("names", "cut", "is_lost"), [("a", "a", True), ("ab", "a", False), ("ab", "ab", True)]
)
def test_a_power_cut_is_a_gap_unless_the_copy_has_survived(run, names, cut, is_lost):
    async def story(site):
        a = site.hosts["a"]
        for message in ("written", "not yet"):
            a.record(message)
            await trio.sleep(5)
        for name in cut:
            await site.hosts[name].stop(is_clean=False)
        for name in cut:
            await site.hosts[name].boot()
        assert await a.messages() == ["written", "not yet"][: 1 if is_lost else 2]
        assert (("a", "POWER_CUT") in await a.gaps()) == is_lost

    run(story, names)


def test_an_idle_host_writes_nothing_and_a_clean_stop_loses_nothing(run):
    async def story(site):
        (a,) = site
        await trio.sleep(DAY)
        await a.stop()
        assert not a.disk.path.exists()
        await a.boot()
        a.record("1")
        await trio.sleep(DAY)
        assert len(a.disk.writes) == 1
        assert trio.lowlevel.current_statistics().seconds_to_next_deadline == float("inf")
        for message in "23":
            a.record(message)
            await trio.sleep(1)
        await a.stop()
        await a.boot()
        assert (await a.messages(), await a.gaps()) == (list("123"), [])

    run(story, "a")


def test_a_full_disk_keeps_events_in_memory_until_there_is_room(run):
    async def story(site):
        (a,) = site
        for message in "123":
            a.record(message)
            await trio.sleep(HOUR)
            a.disk.is_full = True
        assert await a.messages() == list("123")
        a.disk.is_full = False
        await trio.sleep(61)
        await a.stop(is_clean=False)
        await a.boot()
        assert await a.messages() == list("123")
        assert await a.gaps() == [("a", "POWER_CUT")]

    run(story, "a")


def test_memory_stays_bounded_while_the_disk_is_full(run):
    async def story(site):
        (a,) = site
        a.disk.is_full = True
        for n in range(2500):
            a.record(f"{n:900}")
        await trio.sleep(61)
        assert 0 < len(await a.messages()) < bounds.OWNER_BYTES_MAX / 900
        assert await a.gaps() == [("a", "TRIMMED")]

    run(story, "a")


def test_a_damaged_line_is_a_gap(run):
    async def story(site):
        (a,) = site
        a.record("first")
        a.record("second")
        await trio.sleep(1)
        a.disk.path.write_bytes(a.disk.path.read_bytes().replace(b"first", b"fxrst"))
        assert (await a.messages(), await a.gaps()) == (["second"], [("a", "DAMAGED")])

    run(story, "a")


def test_a_pod_that_crashes_all_day_costs_each_host_at_most_20_mb(run):
    async def story(site):
        a, _ = site
        for namespace in "pqr":  # The journal is full, so the day includes a compaction.
            site.create_namespace(namespace)
            for n in range(500):
                a.record(f"{n:900}", namespace=namespace, owner=str(n % 8))
        await trio.sleep(120)
        before = {host: host.disk.written for host in site}
        for _ in range(1440):  # as often as the Recorder allows, for each of three reasons
            for reason in ("Exited", "BackOff", "Started"):
                a.record("The container collector exited with code 28." * 2, reason=reason)
                await trio.sleep(20)
        for host in site:
            assert 1e6 < host.disk.written - before[host] < 20e6
            assert host.disk.path.stat().st_size <= task.FILE_BYTES_MAX + 1024
            assert all(later - at >= 60 for at, later in pairwise(host.disk.writes))
        exits = [it for it in (await a.past()).occurrences if it.reason == "Exited"]
        exits = [it for it in exits if it.about.namespace == "default"]
        assert sum(it.count for it in exits) == 1440
        assert exits[0].count > 1
        assert a.wall() - exits[0].at == pytest.approx(DAY, abs=1)

    run(story, "ab")


def test_a_chatty_owner_or_namespace_pushes_out_only_its_own(run):
    async def story(site):
        (a,) = site
        site.create_namespace("bare")
        a.record("quiet", owner="quiet")
        a.record("host", namespace="", name="a")
        a.record("rare", reason="Evicted", owner="sweep")
        for n in range(2000):
            a.record(f"{n:600}", name=f"sweep-{n}", owner="sweep")
            a.record(f"{n:600}", name=f"pod-{n}", owner=f"pod-{n}", namespace="bare")
        await trio.sleep(61)
        past = await a.past()
        assert [it.message.strip() for it in past.occurrences[:4]] == ["quiet", "host", "rare", "0"]
        assert [it.message.strip() for it in past.occurrences[-2:]] == ["1999", "1999"]
        assert (
            a.disk.path.stat().st_size < bounds.OWNER_BYTES_MAX + bounds.NAMESPACE_BYTES_MAX + 9000
        )
        trimmed = {(it.cause.name, it.namespace, it.owner and it.owner.name) for it in past.gaps}
        assert trimmed == {("TRIMMED", "default", "sweep"), ("TRIMMED", "bare", None)}

    run(story, "a")


def test_events_go_with_their_namespace_and_a_later_one_does_not_see_them(run):
    async def story(site):
        a, b = site
        site.create_namespace("field")
        a.record("private", namespace="field")
        a.record("other")
        a.record("host", namespace="", name="a")
        await trio.sleep(61)
        assert await b.messages(namespace="field") == ["private", "host"]
        site.delete_namespace("field")
        site.create_namespace("field")
        assert await b.messages() == ["other", "host"]
        await trio.sleep(61)
        assert not any(b"private" in host.disk.path.read_bytes() for host in site)

    run(story, "ab")


@pytest.mark.parametrize("jump_s", [400 * DAY, -400 * DAY])
def test_events_last_two_weeks_whatever_the_clock_does(run, jump_s):
    async def story(site):
        (a,) = site
        a.record("old")
        await trio.sleep(7 * DAY)
        await a.stop()
        a.skew_s = jump_s
        await a.boot()
        await trio.sleep(6 * DAY)
        a.record("new")  # It causes a compaction.
        await trio.sleep(61)
        a.skew_s = 0
        assert await a.messages(14 * DAY) == ["old", "new"]
        await trio.sleep(2 * DAY)
        assert await a.messages(30 * DAY) == ["new"]
        assert await a.gaps(30 * DAY) == [("", "EXPIRED")]

    run(story, "a")


def test_a_host_whose_clock_is_behind_orders_its_events_after_the_copies_it_has(run):
    async def story(site):
        a, b = site
        a.skew_s = -HOUR
        for host, message in ((b, "disk full"), (a, "drain"), (b, "exit"), (a, "silence")):
            await trio.sleep(10)
            host.record(message)
        await trio.sleep(10)
        for host in site:
            assert await host.messages() == ["disk full", "drain", "exit", "silence"]

    run(story, "ab")


@pytest.mark.parametrize("jumper", "ab")
@pytest.mark.parametrize("jump_s", [100, HOUR, 30 * DAY])
@pytest.mark.parametrize("lead_s", [0, 20, HOUR])
def test_a_power_cut_just_after_a_clock_has_jumped_keeps_the_order(run, jumper, jump_s, lead_s):
    async def story(site):
        a, b = site
        site.hosts[jumper].skew_s = lead_s
        for host, message, more_s in ((b, "1", 0), (a, "2", jump_s), (b, "3", 0), (a, "4", 0)):
            host.record(message)
            await trio.sleep(1)
            site.hosts[jumper].skew_s += more_s
        await a.stop(is_clean=False)
        a.skew_s = 0
        await trio.sleep(30)
        await a.boot()
        a.record("5")
        assert [it for it in await a.messages() if it in "245"] == list("245")

    run(story, "ab")


def test_a_clock_that_stays_far_ahead_causes_no_more_writes(run):
    async def story(site):
        a, b = site
        b.skew_s = 30 * DAY
        for number in range(120):
            for host in (b, a):
                host.record(str(number))
                await trio.sleep(2)
        for host in site:
            assert all(later - at >= 60 for at, later in pairwise(host.disk.writes))

    run(story, "ab")


@pytest.mark.parametrize("reboots", [False, True])
def test_since_finds_what_happened_after_the_clock_went_back(run, reboots):
    async def story(site):
        a, b = site
        a.record("before")
        a.skew_s = -9 * HOUR
        await trio.sleep(3 * HOUR)
        a.record("after")
        await trio.sleep(600)
        await b.stop(is_noticed=False)
        if reboots:
            await a.stop()
            a.skew_s = 0
            await a.boot()
        await b.boot()
        assert await b.messages(HOUR) == ["after"]
        assert await b.messages(4 * HOUR) == ["before", "after"]

    run(story, "ab")
