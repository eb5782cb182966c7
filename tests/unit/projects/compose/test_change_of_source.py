"""A project keeps its data when another source delivers its file."""

from itertools import permutations
from types import SimpleNamespace

import pytest
import yaml
from attrs import evolve

from edgek.api.grant import KEEPS
from edgek.api.kinds.persistentvolume import NODE
from edgek.api.relations import pruning
from edgek.errors import Invalid
from edgek.projects.compose import survey
from edgek.sources import objects, process
from edgek.sources.cluster import SourceCluster
from edgek.sources.tree import Tree

SOURCES = {
    "apply": objects.ComposeOptions(host_paths=True, node="pi"),
    "folder": objects.ComposeOptions(node="pi"),
    "git": objects.ComposeOptions(),
}
CHANGES = list(permutations(SOURCES, 2))


class Project:
    """A project's folder, and a cluster that has the objects which were delivered so far."""

    def __init__(self, root, *mounts, granted=True):
        self.root, self.warnings = root, []
        grants = [{"type": "folder", "name": str(root), "options": [KEEPS]}] if granted else []
        self.stored = {("Node", "pi"): {"metadata": {"name": "pi"}, "status": {"grants": grants}}}
        self.write(*mounts)

    def write(self, *mounts):
        services = {"app": {"image": "app", "volumes": [*mounts]}}
        (self.root / "compose.yaml").write_text(yaml.dump({"name": "shop", "services": services}))

    def fill(self):
        (self.root / "data").mkdir(exist_ok=True)
        (self.root / "data/book").write_text("entries")

    def docs(self, kind, _namespace):
        return [doc for (its_kind, _), doc in self.stored.items() if its_kind == kind]

    def list(self, kind, namespace):
        return SimpleNamespace(docs=self.docs(kind, namespace))

    def deliver(self, source, volumes=None, **changes):
        """Store the objects that a source makes, and return the pod's spec."""
        host = survey.host(self.docs, "shop", "pi" if source == "apply" else "")
        host = evolve(host, volumes_of=lambda *_: volumes)
        options = SOURCES[source]._replace(survey=lambda _: host, **changes)
        for it in objects.read(str(self.root), Tree(), self.warnings, options):
            self.stored[it.value["kind"], it.value["metadata"]["name"]] = it.value
        return self.stored["Deployment", "app"]["spec"]["template"]["spec"]


def claims(pod):
    return [volume.get("persistentVolumeClaim", {}).get("claimName") for volume in pod["volumes"]]


@pytest.mark.parametrize("has_files", [False, True])
@pytest.mark.parametrize(("first", "second"), CHANGES)
def test_a_service_keeps_its_claims_there_and_back(tmp_path, first, second, has_files):
    project = Project(tmp_path, "./data:/data")
    pod = project.deliver(first, volumes=["/db"])
    assert claims(pod) == ["folder-data" if first == "apply" else "bind-data", "app-db"]
    if has_files:
        project.fill()
    assert project.deliver(second) == pod
    assert project.deliver(first) == pod


@pytest.mark.parametrize(("first", "second"), CHANGES)
def test_the_claim_is_found_after_the_old_source_was_pruned(tmp_path, first, second):
    project = Project(tmp_path, "./data:/data")
    pod = project.deliver(first)
    project.stored["PersistentVolumeClaim", claims(pod)[0]]["spec"]["volumeName"] = "v"
    cluster = pruning.PruningView(project.docs, is_empty=lambda _: False)
    for key, doc in list(project.stored.items()):
        if key[0] != "Node" and not pruning.why_kept(doc, cluster):
            del project.stored[key]
    assert not project.docs("Deployment", "shop")
    assert project.deliver(second) == pod


@pytest.mark.parametrize("keeps_claim", [False, True])
@pytest.mark.parametrize("source", SOURCES)
def test_files_do_not_displace_a_claim_whose_workload_is_gone(tmp_path, source, keeps_claim):
    project = Project(tmp_path, "./data:/data")
    project.deliver("folder")
    del project.stored["Deployment", "app"]
    project.fill()
    with pytest.raises(Invalid) as raised:
        project.deliver(source)
    assert "`edgek delete pvc bind-data -n shop`" in raised.value.errors[0].hint
    if keeps_claim:
        (tmp_path / "data/book").unlink()
    else:
        del project.stored["PersistentVolumeClaim", "bind-data"]
    assert (claims(project.deliver(source)) == ["bind-data"]) == keeps_claim


def test_a_project_with_files_beside_its_claim_can_be_put_back(tmp_path):
    project = Project(tmp_path, "./data/book:/book", "./data/db:/db")
    project.fill()
    pod = project.deliver("folder")
    del project.stored["Deployment", "app"]
    assert project.deliver("git") == pod


@pytest.mark.parametrize("source", SOURCES)
def test_of_two_claims_the_one_in_use_stays(tmp_path, source):
    project, other = Project(tmp_path, "./data:/data"), Project(tmp_path, "./data:/data")
    project.deliver("apply")
    pod = other.deliver("git")
    project.stored |= other.stored
    assert project.deliver(source) == pod


@pytest.mark.parametrize("source", SOURCES)
def test_data_that_has_moved_is_followed(tmp_path, source):
    project = Project(tmp_path, "./data:/data")
    pod = project.deliver("apply")
    project.stored["PersistentVolumeClaim", "folder-data"]["spec"]["volumeName"] = "v"
    metadata = {"name": "v", "annotations": {NODE: "attic"}}
    project.stored["PersistentVolume", "v"] = {
        "metadata": metadata,
        "spec": {"local": {"path": "/v"}},
    }
    assert project.deliver(source) == pod
    assert "at /v on node attic" in str(project.warnings)


@pytest.mark.parametrize("source", ["folder", "git"])
def test_a_relative_host_path_is_refused_with_a_remedy_that_works(tmp_path, source):
    project = Project(tmp_path, "./data:/data", granted=False)
    project.deliver("apply")
    with pytest.raises(Invalid) as raised:
        project.deliver(source)
    assert raised.value.errors[0].hint == f"write the path as {tmp_path}/data"
    project.write(f"{tmp_path}/data:/data")
    pod = project.deliver(source)
    assert (pod["nodeName"], pod["volumes"][0]["hostPath"]["path"]) == ("pi", f"{tmp_path}/data")


@pytest.mark.parametrize(("first", "second"), [("apply", "folder"), ("git", "apply")])
def test_a_source_on_another_node_is_refused(tmp_path, first, second):
    project = Project(tmp_path, "/mnt/films:/films")
    pod = project.deliver(first)
    template = project.stored["Deployment", "app"]["spec"]["template"]
    project.stored["Pod", "app"] = {**template, "spec": {**pod, "nodeName": "pi"}}
    with pytest.raises(Invalid) as raised:
        project.deliver(second, node="attic")
    assert raised.value.errors[0].message == "shop/app has its files on pi"


@pytest.mark.parametrize("granted", [False, True])
def test_a_read_only_file_keeps_its_claim_or_is_copied(tmp_path, granted):
    project = Project(tmp_path, "./data/book:/book:ro", granted=granted)
    project.fill()
    project.deliver("apply")
    assert claims(project.deliver("git")) == ["folder-data-book" if granted else None]
    assert ("entries" in str(project.docs("ConfigMap", "shop"))) != granted


@pytest.mark.real_clock
async def test_the_agent_reads_the_cluster_and_the_images(tmp_path):
    async def volumes(_image, *, pull):
        return ["/db"]

    async def images():
        return SimpleNamespace(volumes=volumes)

    async def built_claims(cluster):
        built = await process.build(tmp_path, name="x", bytes_max=1 << 20, cluster=cluster)
        assert not built.errors
        return [m.key.name for m in built.manifests if m.key.kind == pruning.CLAIM]

    project = Project(tmp_path, "./data:/data")
    project.deliver("apply")
    assert await built_claims(SourceCluster(project, images)) == ["folder-data", "app-db"]
    assert await built_claims(None) == ["bind-data"]


@pytest.mark.long
@pytest.mark.real_clock
async def test_the_agent_takes_a_routers_port_from_the_image_once_it_is_pulled(tmp_path):
    pulled = set()

    async def volumes(image, *, pull):
        pulled.update([image] if pull else [])
        return [] if image in pulled else None

    async def ports(image):
        return [9091] if image in pulled else None

    async def images():
        return SimpleNamespace(volumes=volumes, ports=ports)

    async def build(*, pulls):
        return await process.build(
            tmp_path, name="x", bytes_max=1 << 20, cluster=cluster, pulls=pulls
        )

    cluster = SourceCluster(Project(tmp_path, "./data:/data"), images)
    label = "traefik.http.routers.a.rule=Host(`a.test`)"
    (tmp_path / "compose.yaml").write_text(
        f"services: {{app: {{image: app, labels: ['{label}']}}}}"
    )
    assert (await build(pulls=False)).missing == ("app",)
    built = await build(pulls=True)
    assert (built.errors, built.missing) == ((), ())
    assert "port-9091" in str([manifest.doc for manifest in built.manifests])
