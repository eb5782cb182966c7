"""A wait outlasts a watch that the agent cuts at its timeout."""

from unittest.mock import Mock

import pytest

from edgek.client import kinds, watching
from edgek.client.failure import Failure


def wait_through_a_cut(left_s):
    deadline = Mock(left_s=1.0)

    def cut(_path):
        deadline.left_s = left_s
        raise Failure("closed", reason="Disconnected")

    client = Mock(stream=cut)
    client.get.return_value = {"items": [], "metadata": {"resourceVersion": "1"}}
    return watching.until(client, kinds.find("pods"), "shop", "web", bool, deadline)


def test_only_a_cut_before_the_deadline_is_an_error():
    assert wait_through_a_cut(left_s=0) is False
    with pytest.raises(Failure):
        wait_through_a_cut(left_s=0.5)
