from math import inf

import pytest

from edgek.autoscaling.sensors.counters import Scrape, Window, buckets, quantile, total


def rate(window, now, **pods):
    scrapes = {pod: Scrape(now, {frozenset(): value}) for pod, value in pods.items()}
    rates, complete = window.add(scrapes, now)
    return None if rates is None else (pytest.approx(sum(rates.values())), complete)


def test_a_steady_load_reads_the_same_while_pods_come_restart_and_go():
    window = Window(total)
    assert rate(window, 0, a=5000) is None
    assert rate(window, 1, a=5100) == (100, True)
    assert rate(window, 2, a=5170, b=90000) == (100, True)
    assert rate(window, 3, a=5220, b=90050) == (100, True)
    assert rate(window, 4, a=5270, b=80000) == (100, True)
    assert rate(window, 5, a=5320, b=80050) == (100, True)
    assert rate(window, 6, b=80150) == (100, True)


def test_old_load_leaves_the_window():
    window = Window(total)
    rate(window, 0, a=0)
    readings = [rate(window, now, a=100)[0] for now in range(1, 12)]
    assert (readings[0], readings[9], readings[10]) == (100, 10, 0)


def test_a_pod_that_always_resets_makes_the_rate_incomplete():
    window = Window(total)
    rate(window, 0, a=0, b=9)
    assert rate(window, 1, a=10, b=8) == (10, False)


def test_the_first_value_of_a_series_is_no_increase():
    window = Window(total)
    window.add({"a": Scrape(0, {})}, 0)
    assert rate(window, 1, a=90000) == (0, True)


def cumulative(**counts):
    return {frozenset({("le", bound[1:])}): count for bound, count in counts.items()}


@pytest.mark.parametrize(("share", "seconds"), [(0.25, 0.5), (0.5, 1), (0.7, 3), (0.99, 4)])
def test_a_quantile_is_interpolated_within_its_bucket(share, seconds):
    rates = buckets(cumulative(_1=50, _2=50, _4=90, _inf=100))
    assert quantile(share, rates) == pytest.approx(seconds)


def test_pods_with_different_buckets_are_added_without_negative_counts():
    window = Window(buckets)
    old, new = cumulative(_1=10, _inf=10), cumulative(_2=4, _inf=5)
    window.add(
        {"old": Scrape(0, dict.fromkeys(old, 0)), "new": Scrape(0, dict.fromkeys(new, 0))}, 0
    )
    rates, _ = window.add({"old": Scrape(1, old), "new": Scrape(1, new)}, 1)
    assert rates == {1: 10, 2: 4, inf: 1}
