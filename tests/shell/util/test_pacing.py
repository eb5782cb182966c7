"""The bandwidth limit of transfers, on a virtual clock."""

import pytest
import trio

from edgek.agent import configload
from edgek.config import Config
from edgek.errors import Invalid
from edgek.network import pacing

CONFIG = Config(node_name="a", transfer_bandwidth="1M")


async def seconds_for(*pacers):
    """Send 10 MB through each pacer at the same time."""

    async def send(pacer):
        for _ in range(100):
            await pacer.pace(100_000)

    start = trio.current_time()
    async with trio.open_nursery() as nursery:
        for pacer in pacers:
            nursery.start_soon(send, pacer)
    return pytest.approx(trio.current_time() - start, abs=2 * pacing.BURST_S)


async def test_a_nodes_transfers_share_its_limit(autojump_clock):
    assert await seconds_for(pacing.of_node(CONFIG), pacing.of_node(CONFIG)) == 20


@pytest.mark.parametrize(("own", "seconds"), [(0, 10), (500_000, 20), (9_000_000, 10)])
async def test_the_lower_limit_applies(autojump_clock, own, seconds):
    assert await seconds_for(pacing.of_node(CONFIG).limited(own)) == seconds


async def test_idle_time_is_not_saved_up(autojump_clock):
    await seconds_for(pacing.of_node(CONFIG))
    await trio.sleep(1000)
    assert await seconds_for(pacing.of_node(CONFIG)) == 10


async def test_there_is_no_limit_by_default(autojump_clock):
    assert await seconds_for(pacing.of_node(Config(node_name="a"))) == 0


@pytest.mark.parametrize("text", ["10MB", "10m", "-1M", "fast"])
def test_a_wrong_setting_is_refused(text):
    with pytest.raises(Invalid) as raised:
        configload.load({"node_name": "a", "transfer_bandwidth": text}, {})
    assert "such as 500k or 10Mi" in raised.value.errors[0].message
