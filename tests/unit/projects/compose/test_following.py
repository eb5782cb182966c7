"""The key `update`, and Watchtower's labels."""

import pytest

from edgek.errors import Invalid
from tests.unit.projects.compose.loaded import read

WATCHTOWER = "com.centurylinklabs.watchtower"
ROLLBACK = {"probation": "1m", "data": "Restore"}


def policies(docs):
    return {n.partition("/")[2]: d["spec"] for n, d in docs.items() if "WorkloadPolicy" in n}


def test_the_files_key_changes_the_projects_policy(tmp_path):
    text = """
    x-edgek: {update: {follow: apply, schedule: "0 3 * * SUN", minAge: 72h, probation: 5m}}
    services: {web: {image: a}, db: {image: b}}
    """
    (spec,) = policies(read(tmp_path, text)).values()
    assert spec["images"] == {"follow": "Apply", "schedule": "0 3 * * SUN", "minAge": "72h"}
    assert (spec["rollback"], spec["together"]) == ({**ROLLBACK, "probation": "5m"}, True)


def test_a_service_is_spared_by_its_key_by_a_label_or_by_another_in_its_pod(tmp_path):
    text = f"""
    x-edgek: {{update: apply}}
    services:
      web: {{image: a, x-edgek: {{update: {{minAge: 1h}}}}}}
      fixed: {{image: a, x-edgek: {{update: false}}}}
      db: {{image: a, labels: ["{WATCHTOWER}.enable=false"]}}
      cache: {{image: a, labels: {{{WATCHTOWER}.monitor-only: true}}}}
      vpn: {{image: a}}
      client: {{image: a, network_mode: "service:vpn", x-edgek: {{update: tell}}}}
    """
    warnings = []
    found = policies(read(tmp_path, text, warnings))
    assert found.pop("images").keys() == {"targets", "together"}
    assert {name.removesuffix("-images"): spec["images"] for name, spec in found.items()} == {
        "web": {"follow": "Apply", "minAge": "1h"},
        "fixed": {"follow": "Pin"}, "db": {"follow": "Pin"},
        "cache": {"follow": "Tell"}, "vpn": {"follow": "Tell"},
    }  # fmt: skip
    assert found["web-images"]["rollback"] == ROLLBACK
    assert not [warning for warning in warnings if "labels" in warning.message]


def test_a_deadline_needs_no_policy_and_exposed_ports_reach_the_service(tmp_path):
    text = """
    x-edgek: {update: {deadline: 90s}}
    services:
      web: {image: a, expose: [80, 80/tcp, 53/udp, 9000-9100]}
      db: {image: b, x-edgek: {update: {deadline: 2h}}}
    """
    docs = read(tmp_path, text)
    assert docs["Deployment/web"]["spec"]["progressDeadlineSeconds"] == 90
    assert docs["Deployment/db"]["spec"]["progressDeadlineSeconds"] == 7200
    assert "rollback" not in policies(docs)["images"]
    assert [port["port"] for port in docs["Service/web"]["spec"]["ports"]] == [80, 9000]


@pytest.mark.parametrize(
    ("value", "words", "options"),
    [
        ("true", "expected tell, apply or false", {}),
        ("[apply]", "expected tell, apply or false", {}),
        ("{minAge: 1h}", "follow: tell", {}),
        ("{follow: tell, minage: 1h}", "minAge", {}),
        *((f"{{deadline: {bad}}}", "a duration", {}) for bad in ("0", "30", "[1m]", "", "999h")),
    ],
)
def test_a_mistake_is_refused(tmp_path, value, words, options):
    with pytest.raises(Invalid) as raised:
        read(tmp_path, f"x-edgek: {{update: {value}}}\nservices: {{web: {{image: a}}}}", **options)
    assert words in str(raised.value.errors[0])
