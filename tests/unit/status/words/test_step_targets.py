"""A step acts on what its message is about, on the host that it names."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from edgek.cli.compose.images import pull
from edgek.client.failure import Failure


def test_a_pull_that_fails_on_another_host_names_it():
    context = Mock(namespace="shop")
    context.client.request().json.return_value = {"problem": "no TLS", "node": "attic"}
    project = SimpleNamespace(doc={"services": {"web": {"image": "app:1"}}}, built=())
    with pytest.raises(Failure, match="pull app:1 for web on host attic: no TLS"):
        pull._ask_agent(context, project, "web", "Always")
