"""A wait outlasts a watch that the agent cuts at its timeout, or before it."""

from unittest.mock import Mock

import pytest

from edgek.client import kinds, watching
from edgek.client.failure import Failure


def wait_through_cuts(seconds_left):
    deadline = Mock(left_s=1.0)

    def cut(_path):
        deadline.left_s = seconds_left.pop(0)
        raise Failure("closed", reason="Disconnected")

    client = Mock(stream=cut)
    client.get.return_value = {"items": [], "metadata": {"resourceVersion": "1"}}
    return watching.until(client, kinds.find("pods"), "shop", "web", bool, deadline)


@pytest.mark.parametrize("restarts", [True, False])
def test_a_cut_is_no_error(restarts):
    assert wait_through_cuts([0.5, 0] if restarts else [0]) is False
