"""An image's HEALTHCHECK becomes probes, and a container is unhealthy when Docker says so."""

import json
from math import inf
from random import Random

import pytest

from edgek.api.container import Container
from edgek.host.runtime.podman import responses
from edgek.pods.probes.health import probed
from edgek.pods.probes.schedule import ProbeResult, Probes

WEB, S = Container(name="web"), 10**9
CHECK = {"Test": ["CMD-SHELL", "test $(id -u)"], "Interval": 10 * S, "Retries": 4}


def of(stated="0:0:0:0:0", **more):
    return probed({"edgek.dev/healthcheck": f"web={stated}"}, WEB, json.dumps(CHECK | more))


def test_the_files_timings_go_over_the_images_and_those_over_the_defaults():
    probe = of("2:0:0:0:0")[0].readiness_probe
    assert probe.exec.command == ("/bin/sh", "-c", "test $$(id -u)")
    assert (probe.period_seconds, probe.timeout_seconds, probe.failure_threshold) == (2, 30, 4)


@pytest.mark.parametrize("more", [{"Test": ["NONE"]}, {"Test": [1]}, {"Interval": "x"}])
def test_an_image_without_a_valid_check_is_not_probed(more):
    assert of(**more)[0] == WEB


def test_a_pod_without_the_annotation_ignores_the_check():
    assert probed({}, WEB, json.dumps(CHECK)) == (WEB, inf)


@pytest.mark.parametrize(("start_s", "dockers_s"), [(0, 40), (60, 90)])
def test_a_check_that_never_passes_is_told_with_its_output(start_s, dockers_s):
    spec, unhealthy_s = of(StartPeriod=start_s * S)
    probes = Probes(spec, now=0, started_at=0, rng=Random(1), unhealthy_s=unhealthy_s)

    def run(result):
        now = probes.next_at()
        for due in probes.due(now):
            probes.finished(due.kind, result, "refused", now)
        return now

    while (now := run(ProbeResult.FAILURE)) < 200 and not probes.unhealthy:
        pass
    assert (probes.unhealthy, probes.failed) == ("refused", "")
    assert now == pytest.approx(dockers_s, abs=1)
    while not probes.ready:
        run(ProbeResult.SUCCESS)
    assert not probes.unhealthy


@pytest.mark.parametrize(("step", "health"), [("HEALTHCHECK &{…}", None), ("CMD [a]", "")])
def test_only_an_oci_image_whose_history_has_a_check_is_read_again(step, health):
    found = {"Id": "a", "ManifestType": "application/vnd.oci.image.manifest.v1+json"}
    assert responses.image(found | {"History": [{"created_by": step}]}).health == health
