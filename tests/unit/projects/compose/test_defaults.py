"""What a service gets as under Docker. tests/e2e/compose/test_as_docker.py compares the effect."""

import pytest

from edgek.api.codec import structure_lenient
from tests.support.objects.compose import web

KEYS = "hostname: Mail, domainname: example.org, dns_opt: [rotate], tmpfs: ['/a:ro'], configs: [c]"
CONFIG = "configs: {c: {file: ./run.sh}}"


def test_keys_that_need_level_4():
    result = web(KEYS, CONFIG, files={"run.sh": b"true"})
    assert result.notes()["edgek.dev/hostname"] == "Mail/example.org"
    assert {"name": "rotate"} in result.pod()["dnsConfig"]["options"]
    assert result.container()["volumeMounts"][0]["readOnly"]
    assert result.mounts()["/c"][0]["configMap"]["items"][0]["mode"] == 0o755
    assert not result.warnings


def test_a_project_keeps_its_tags_and_updates_as_one():
    result = web("scale: 2")
    policy = structure_lenient(result.docs["WorkloadPolicy/images"])
    labels = result.docs["Deployment/web"]["spec"]["template"]["metadata"]["labels"]
    assert (policy.spec.images.follow, policy.spec.together) == ("Pin", True)
    assert [policy.selects(kind, labels) for kind in ("Deployment", "Job")] == [True, False]
    assert not policy.selects("Deployment", {"app": "beside"})


def test_containers_have_dockers_names():
    marks = web("scale: 2").docs["Service/web"]["metadata"]["annotations"]
    assert marks["edgek.dev/aliases"].split(",") == [
        "my_app-web-1", "my_app-web-1.my_app_default", "my_app-web-2", "web.my_app_default",
    ]  # fmt: skip


def test_a_protocol_may_be_in_capitals():
    ports = web("ports: [{target: 53, published: 53, protocol: UDP}]").container()["ports"]
    assert ports == [{"containerPort": 53, "hostPort": 53, "protocol": "UDP"}]


@pytest.mark.parametrize(
    ("keys", "said"),
    [
        ("tmpfs: ['/a:uid=1000']", "uid and gid have no effect"),
        ("tmpfs: ['/a:size=1m,noexec']", "noexec has no effect"),
        ("domainname: example.org", "without `hostname`"),
        (f"hostname: a.{'b' * 63}", "inside the container, it is a"),
        ("configs: [{source: c, mode: 0400}]", "every user of the container can read"),
    ],
)
def test_what_is_not_kept_draws_a_warning(keys, said):
    (warning,) = web(keys, "configs: {c: {content: x}}").warnings
    assert said in warning.message
