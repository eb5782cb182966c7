"""The page that Prometheus reads: its grammar, its names, its figures."""

from __future__ import annotations

from attrs import evolve

from edgek.api.pod import ContainerStatus
from edgek.host.facts.usage import Sample
from edgek.server.native.prometheus import Family, agent, containers, process, render
from tests.support.pods.podman_rig import make_pod
from tests.support.server.prometheus import check

STATUS = {
    "version": "1",
    "health": {"store": {"ok": True}, "runtime": {"ok": False}},
    "store": {"objects": 3, "commitsToday": 7},
    "api": {"requests": 5, "failures": 0, "connections": 1},
    "dns": {"queries": 9, "dropped": 0},
    "controllers": {"gc": {"reconciles": 2, "writes": 1, "errors": 0}},
}


def test_the_agents_figures():
    text = render(agent("n1", STATUS))
    check(text)
    assert 'edgek_info{node="n1",version="1"} 1\n' in text
    assert 'edgek_part_healthy{part="runtime"} 0\n' in text
    assert "edgek_store_commits_total 7\n" in text
    assert 'edgek_controller_reconciles_total{controller="gc"} 2\n' in text
    assert "edgek_network" not in text, "it has not started"
    check(render(agent("n1", {})))


def test_containers_by_the_names_that_dashboards_know():
    pod = make_pod("web")
    statuses = (ContainerStatus(name="main", restart_count=4),)
    pod = evolve(pod, status=evolve(pod.status, container_statuses=statuses))
    held = {pod.metadata.uid: {"main": Sample(1.5, 4096, processes=2)}}
    text = render(containers([pod], held))
    check(text)
    labels = '{namespace="default",pod="web",container="main"}'
    assert f"container_cpu_usage_seconds_total{labels} 1.5\n" in text
    assert f"container_memory_working_set_bytes{labels} 4096\n" in text
    assert f"kube_pod_container_status_restarts_total{labels} 4\n" in text


def test_labels_are_escaped():
    text = render([Family("edgek_x", "X.", [({"a": 'say "hi"\\\n'}, 1)])])
    check(text)
    assert text.endswith('edgek_x{a="say \\"hi\\"\\\\\\n"} 1\n')


def test_the_process_by_every_clients_names():
    text = render(process())
    check(text)
    assert "process_resident_memory_bytes " in text
