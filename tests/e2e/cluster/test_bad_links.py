"""Five hosts, of which one is on bad Wi-Fi: 20 % loss each way, and a blackout each minute.

EDGEK_WIFI_MINUTES shortens the ten minutes, to no fewer than three.
"""

import json
import os
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle, islice

import pytest

from tests.e2e.conftest import cluster, hosts
from tests.e2e.harness.links import BLACKOUTS_S, Cable, start_work, watching_pods
from tests.support.polling import until

MINUTES = int(os.environ.get("EDGEK_WIFI_MINUTES", "10"))
pytestmark = [pytest.mark.long, pytest.mark.timeout(60 * MINUTES + 300)]


@pytest.fixture
def five():
    with hosts(5, "wifi") as nodes:
        yield nodes


def causes(node):
    return json.loads(node.edgek("status", "-o", "json", check=False))["causes"]


def bad_links(found):
    return [c["name"] for c in found if c["state"] == "Warning" and "its link" in c["reason"]]


def check_status(node, wireless, minute):
    """The first blackout may be an absence, and it takes up to two minutes to measure the loss."""
    found = causes(node)
    problems = [cause for cause in found if cause["state"] == "Unsettled"]
    if node is not wireless:
        assert set(bad_links(found)) <= {wireless.name}, (node.name, found)
        assert all(wireless.name in cause["reason"] for cause in problems), (node.name, found)
    if minute >= 1:
        assert not problems, (node.name, found)
    if minute >= 2:
        assert bad_links(found) == [wireless.name], (node.name, found)


def test_status_is_true_on_bad_wifi_and_no_work_is_doubled(five):
    first, wireless, cable = five[0], five[-1], Cable(five[-1])

    def one_minute(blackout_s):
        time.sleep(25)
        cable.blackout(blackout_s)
        time.sleep(35 - blackout_s)

    start_work(five)
    assert not any(bad_links(causes(node)) for node in five)
    with cable.losing(20):
        with watching_pods(first) as seen, ThreadPoolExecutor() as pool:
            asked, pods = cycle(five), None
            for minute, blackout_s in enumerate(islice(cycle(BLACKOUTS_S), MINUTES)):
                weather = pool.submit(one_minute, blackout_s)
                while not weather.done():
                    check_status(next(asked), wireless, minute)
                    time.sleep(1)
                weather.result()
                pods = pods or seen("hello-")
                assert seen("hello-") == pods, "only the first blackout replaces pods"
                assert len(seen("long-")) == 1
        cluster("restart", first.name, name="wifi")
        until(lambda: "lossy link" in first.edgek("members", check=False), "it is remembered", 10)
        assert bad_links(causes(first)) == [wireless.name]
