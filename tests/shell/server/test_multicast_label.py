"""Who may make a namespace's pods a multicast group."""

import pytest

from edgek.network.multicast import LABEL
from tests.support.server.rolekit import binding, cluster

MERGE = {"content-type": "application/merge-patch+json"}
REQUEST = "PATCH", "/api/v1/namespaces/shop", {"metadata": {"labels": {LABEL: "true"}}}


@pytest.mark.parametrize("role", ["edit", "admin"])
async def test_a_role_within_the_namespace_may_not_set_the_label(role):
    async with cluster() as it:
        await it.put(binding("sam", role))
        assert (await it.ask("sam", *REQUEST, **MERGE)).status == 403
        assert (await it.ask("", *REQUEST, **MERGE)).status == 200
