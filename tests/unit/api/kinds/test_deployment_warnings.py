"""A Deployment whose update would run two pods on one claim gets a warning."""

import pytest
import yaml

from edgek.api.decoding.decode import admit
from edgek.api.decoding.validation import warnings
from tests.support.benches.controllerkit import deployment_yaml


def warned(*, replicas=1, extra="", claim="{claimName: data}"):
    text = deployment_yaml(replicas=replicas, extra=extra)
    doc = yaml.safe_load(f"{text}      volumes: [{{name: v, persistentVolumeClaim: {claim}}}]\n")
    doc["metadata"]["namespace"] = "default"
    return list(warnings(admit(doc, create=True)))


def test_the_default_strategy_gets_a_warning_with_the_remedy():
    (message,) = warned()
    assert "claim data" in message
    assert "Recreate" in message


@pytest.mark.parametrize(
    "how",
    [
        {"extra": "  strategy: {type: Recreate}\n"},
        {"extra": "  strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}\n"},
        {"claim": "{claimName: data, readOnly: true}"},
        {"replicas": 2},  # They share the claim anyway.
    ],
)
def test_no_warning_if_an_update_adds_no_second_writer(how):
    assert warned(**how) == []
