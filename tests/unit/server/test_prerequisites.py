"""A plan lists what the site lacks once, and nothing that the site or the manifests provide."""

import json

import pytest

from edgek.api.codec import structure_lenient
from edgek.api.decoding.decode import admit
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_UNGRANTED
from edgek.controllers.scheduler.needs import lacking
from edgek.procedures.manifests.prerequisites import lack_lines
from edgek.server.native.prerequisites import Survey
from edgek.status.behaviours.registry import simulate_scheduling
from tests.support.benches.controllerkit import Bench
from tests.support.objects.apikit import container, deployment, obj, pod
from tests.support.objects.memberkit import node
from tests.support.objects.prerequisites import balancer, claim, ingress, named

PRIVILEGED = {"containers": [container(securityContext={"privileged": True})]}
GRANT = "sudo edgek host privileged"


@pytest.fixture
def bench():
    made = Bench()
    made.commit(node("n2"))
    made.settle()
    return made


def typed(docs):
    return [structure_lenient(admit(doc, create=True)) for doc in docs]


def entries(bench, *docs, lb_pool=()):
    objects = typed(docs)
    survey = Survey(objects, bench.snapshot, lb_pool)
    for each in objects:
        survey.add(each)
    return survey.entries()


def commands(bench, *docs, **site):
    return [entry["command"] for entry in entries(bench, *docs, **site)]


def workload(kind, spec, **more):
    template = {"metadata": {"labels": {"app": "web"}}, "spec": spec}
    if kind == "CronJob":
        template["spec"] = {**spec, "restartPolicy": "Never"}
        return obj(
            kind, spec={"schedule": "@daily", "jobTemplate": {"spec": {"template": template}}}
        )
    return obj(kind, spec=deployment(template=template, **more)["spec"])


@pytest.mark.parametrize(
    ("docs", "note"),
    [
        ([pod(**PRIVILEGED)], "on n1 or n2"),
        ([workload("CronJob", PRIVILEGED)], "on n1 or n2"),
        ([workload("Deployment", PRIVILEGED, replicas=0)], "on n1 or n2"),
        ([workload("Deployment", PRIVILEGED, paused=True)], "on n1 or n2"),
        ([workload("DaemonSet", PRIVILEGED), pod(**PRIVILEGED)], "on n1, and on n2"),
        (
            [workload("StatefulSet", PRIVILEGED),
             pod(**PRIVILEGED, nodeSelector={"kubernetes.io/hostname": "n2"})],
            "on n2",
        ),
    ],
)  # fmt: skip
def test_a_grant_is_listed_once_with_the_hosts_that_need_it(bench, docs, note):
    (entry,) = entries(bench, *docs)
    assert (entry["command"], entry["note"], len(entry["objects"])) == (GRANT, note, len(docs))


def test_only_the_lowest_port_is_listed_because_each_command_replaces_the_last(bench):
    pods = [
        named(pod(container(ports=[{"containerPort": n}]), hostNetwork=True), f"p{n}")
        for n in (8123, 445, 53, 80)
    ]
    assert commands(bench, *pods) == ["sudo edgek host host-network --lowest-port 53"]


@pytest.mark.parametrize("ports", [[], [{"containerPort": 8123}]])
def test_the_option_for_low_ports_is_named_for_a_pod_that_declares_none(bench, ports):
    (entry,) = entries(bench, pod(container(ports=ports), hostNetwork=True))
    assert (entry["command"], entry["blocks"]) == ("sudo edgek host host-network", True)
    assert ("`--lowest-port PORT`" in "".join(lack_lines([entry]))) == (not ports)


def test_a_policy_among_the_manifests_counts_for_a_workload_that_is_new(bench):
    spec = {"targets": {"kind": "Deployment", "selector": {}}, "lan": {"address": "192.0.2.9/24"}}
    docs = deployment(strategy={"type": "Recreate"}), obj("WorkloadPolicy", spec=spec)
    assert commands(bench, *docs) == ["sudo edgek host lan INTERFACE"]
    *_, result = simulate_scheduling(typed(docs), bench.snapshot, bench.now)
    assert result.waiting.total() == 1


def test_a_missing_class_hides_no_grant(bench):
    template = {"metadata": {"name": "data"}, "spec": claim(storageClassName="longhorn")["spec"]}
    database = workload("StatefulSet", PRIVILEGED, volumeClaimTemplates=[template])
    found = commands(bench, database, claim(storageClassName="longhorn"), claim("local"))
    assert found == ["edgek create storageclass longhorn", GRANT]


def test_the_manifests_may_bring_their_own_volumes(bench):
    wanted = claim(storageClassName="manual")
    user = pod(volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "x"}}])
    spec = {"capacity": {"storage": "1Gi"}, "hostPath": {"path": "/srv/x"}}
    spec |= {"accessModes": ["ReadWriteOnce"], "storageClassName": "manual"}
    docs = wanted, user, obj("PersistentVolume", spec=spec)
    assert commands(bench, *docs) == []
    *_, result = simulate_scheduling(typed(docs), bench.snapshot, bench.now)
    assert result.placed.total() == 1
    static = obj("StorageClass", "manual", provisioner="kubernetes.io/no-provisioner")
    assert commands(bench, wanted, static) == ["edgek apply -f VOLUME.yaml"]
    (entry,) = entries(bench, wanted, {**static, "provisioner": "driver.longhorn.io"})
    assert "in place of the one with driver.longhorn.io" in entry["note"]


def test_a_volumes_share_is_listed_for_the_hosts_of_the_pods_that_will_get_it(bench):
    spec = {"capacity": {"storage": "1Gi"}, "nfs": {"server": "nas", "path": "/media"}}
    volume = obj("PersistentVolume", spec={**spec, "accessModes": ["ReadWriteOnce"]})
    (alone,) = entries(bench, volume)
    assert alone["command"].startswith("sudo edgek host share ")
    user = pod(
        volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "x"}}],
        nodeSelector={"kubernetes.io/hostname": "n2"},
    )
    (used,) = entries(bench, volume, claim(storageClassName=""), user)
    assert (alone["note"], used["note"]) == ("on n1 or n2", "on n2")


def test_one_pool_gets_every_address_that_is_asked_for(bench):
    docs = balancer("a"), balancer("b"), balancer("c", "192.0.2.7"), balancer("d", "192.0.2.8")
    create = "edgek create ipaddresspool lan"
    assert commands(bench, *docs) == [f"{create} 192.0.2.7 192.0.2.8 FIRST-LAST"]
    assert commands(bench, *docs, lb_pool=["192.0.2.7-192.0.2.9"]) == [f"{create} FIRST-LAST"]
    assert commands(bench, *docs, lb_pool=["192.0.2.7-192.0.2.10"]) == []
    pool = obj("IPAddressPool", "lan", spec={"addresses": ["192.0.2.8-192.0.2.10"]})
    other = balancer("e", **{"metallb.io/address-pool": "dmz"})
    assert commands(bench, *docs, pool, other) == [
        "edgek create ipaddresspool dmz FIRST-LAST",
        "edgek edit ipaddresspool/lan  # add 192.0.2.7",
    ]


def test_a_route_needs_its_issuer_or_its_secret(bench):
    public = {"cert-manager.io/cluster-issuer": "letsencrypt-staging"}
    assert commands(bench, ingress("a", **public), ingress("b", **public), ingress("c")) == [
        "edgek issuer create home --local --default",
        "edgek issuer create letsencrypt-staging --acme letsencrypt-staging --email ADDRESS",
    ]
    issuer = obj("ClusterIssuer", "letsencrypt-staging", spec={"selfSigned": {}})
    assert commands(bench, ingress("a", **public), issuer, ingress("c"), obj("Secret", "c")) == []


def test_a_name_stays_one_word_on_one_line(bench):
    route = ingress(**{"kubernetes.io/ingress.class": "a; b\n    reboot"})
    assert list(lack_lines(entries(bench, route, obj("Secret"))))[2:] == [
        r"    edgek create ingressclass 'a; b\n    reboot'"
    ]


@pytest.mark.parametrize("source", ["hostPath", "local"])
def test_the_folder_of_a_static_volume_is_listed(bench, source):
    spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}}
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    spec |= {
        "storageClassName": "manual",
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }
    volume = obj("PersistentVolume", "v", spec={**spec, source: {"path": "/home/pi/media"}})
    user = {
        "containers": [container(volumeMounts=[{"name": "v", "mountPath": "/v"}])],
        "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "x"}}],
    }
    docs = (volume, claim(storageClassName="manual"), workload("Deployment", user))
    assert commands(bench, *docs) == ["sudo edgek host folder /home/pi/media --keep-owners"]


def test_the_pods_of_a_project_ask_for_its_one_grant(bench):
    names = "data", "files"
    user = {
        "containers": [container(volumeMounts=[{"name": n, "mountPath": f"/{n}"} for n in names])],
        "volumes": [{"name": n, "hostPath": {"path": f"/home/pi/blog/{n}"}} for n in names],
    }
    doc = workload("Deployment", user)
    doc["metadata"]["annotations"] = {COMPOSE_UNGRANTED: "/home/pi/other\n/home/pi/blog"}
    bench.apply(json.dumps(doc))
    bench.settle()
    lack = lacking(next(iter(bench.snapshot.list(Pod))), bench.snapshot)
    assert lack.what == "a grant for the folder /home/pi/blog"
    grant = "sudo edgek host folder /home/pi/blog --keep-owners"
    assert lack.remedy.endswith(f", run `{grant}`, then apply the project again")
