"""The same words to kubectl and to edgek, against one server: the same answer."""

import re

import pytest
import yaml

from edgek.api.decoding.decode import admit
from tests.support.clients import needs_busybox
from tests.support.server.command import Edgek
from tests.support.server.kubectl import KUBECTL, Kubectl
from tests.support.server.serverkit import BusyboxPodIO, serving

pytestmark = pytest.mark.skipif(KUBECTL is None, reason="kubectl is not installed")
STATUS = {
    "phase": "Running", "reason": "r9",
    "conditions": [{"type": "Ready", "status": "True"}, {"type": "Initialized", "status": "False"}],
}  # fmt: skip


@pytest.fixture
async def both(tmp_path):
    async with serving(pod_io=BusyboxPodIO()) as world:
        await world.put_pod("pod", status=STATUS, labels={"app": "web", "x.y/tier": "front"})
        await world.put_pod("pod10", status={"phase": "Failed", "reason": "r10"}, containers="ab")
        await world.put_pod("pod9", containers=("z",))
        yield Kubectl(world, await world.tcp_proxy(), tmp_path), Edgek(world, tmp_path)


TEMPLATES = [
    "{.items[*].metadata.name}",
    '{range .items[*]}{.metadata.name}{"\\t"}{.status.phase}{"\\n"}{end}',
    "{range .items[*]}{.metadata.name} {end}{.kind}",
    '{.items[?(@.status.phase=="Running")].metadata.name}',
    '{.items[?(@.status.phase!="Running")].metadata.name}',
    "{.items[?(@.metadata.labels.app)].metadata.name}",
    '{.items[*].status.conditions[?(@.type=="Ready")].status}',
    "{.items[0].metadata.labels}",
    r"{.items[0].metadata.labels.x\.y/tier}",
    r"{.items[0].metadata.labels['x\.y/tier']}",
    "{.items[0]['metadata.name', 'status.phase']}",
    "{.items[0:2].metadata.name}",
    "{.items[-1:].metadata.name}",
    "{.items[0,2].metadata.name}",
    "{..image}",
    "{.items[*].spec.containers[*].name}",
    "{.items[1].spec.containers[0:2]['name']}",
    "{.items[0].nope}|{.nope.deeper[0]}",
    "text without braces",
    "{.items[0].spec.containers}",
    "{range .items[*]}{range .spec.containers[*]}<{.name}>{end},{end}",
]


async def test_jsonpath(both):
    kubectl, edgek = both
    # one call each: what both say of every template, between marks
    template = "{'\\n=====\\n'}".join(TEMPLATES)
    theirs = await kubectl("get", "pods", "-o", f"jsonpath={template}")
    ours = await edgek("get", "pods", "-o", f"jsonpath={template}")
    pairs = [list(zip(TEMPLATES, t.split("\n=====\n"), strict=True)) for t in (ours, theirs)]
    assert pairs[0] == pairs[1]


def lines(text):
    """Without ages and blanks at their ends, and with our word for a dry run."""
    text = text.replace(" (server dry run)", " (dry run)")
    return [re.sub(r" \d+s *", " AGE ", line).rstrip() for line in text.splitlines()]


@pytest.mark.parametrize(
    "words",
    [
        ("get", "pods", "-o", "custom-columns=N:.metadata.name,C:.spec.containers[*].name,R:.x"),
        ("get", "pods", "-o", "custom-columns=N:metadata.name", "--no-headers"),
        ("get", "pods", "-o", "name", "--sort-by=.status.reason"),
        ("get", "pods", "-o=name", "--sort-by={.metadata.name}"),
        ("get", "pods", "-L", "app,x.y/tier"),
        ("get", "pod/none", "--ignore-not-found"),
        ("label", "pod/pod", "app=web"),
        ("label", "pod", "pod", "app=other", "--overwrite", "--dry-run=server"),
        ("annotate", "pod/pod", "note=b"),
        ("label", "pod/pod", "--list"),
    ],
    ids=" ".join,
)
async def test_the_same_words(both, words):
    kubectl, edgek = both
    theirs = lines(await kubectl(*words))
    ours = lines(await edgek(*words))
    if "--list" in words:  # kubectl's are in no order
        theirs.sort()
    assert ours == theirs


def meant(text):
    """What a manifest comes to."""
    doc = yaml.safe_load(text)
    if doc["kind"] != "Namespace":
        doc["metadata"]["namespace"] = "default"
    return admit(doc, create=True)


@pytest.mark.parametrize(
    "words",
    [
        ("create", "ns", "shop"),
        (
            "create",
            "cm",
            "x",
            "--from-literal=a=b=c",
            "--from-file=DIR",
            "--from-file=k=DIR/binary",
        ),
        ("create", "configmap", "x", "--from-env-file=DIR/lines"),
        (
            "create",
            "secret",
            "generic",
            "x",
            "--from-literal=a=b",
            "--from-file=DIR/lines",
            "--type=x/y",
        ),
        ("create", "deployment", "web", "--image=reg:5000/a/web:1", "--image=b", "--replicas=2"),
        (
            "create",
            "deploy",
            "web",
            "--image=b@sha256:" + "0" * 64,
            "--port=80",
            "--",
            "sleep",
            "9",
        ),
        ("run", "x", "--image=b", "--port=80", "--env=A=b=c", "--labels=a=b,c=d", "--", "-v"),
        ("run", "x", "--image=b", "--restart=Never", "--command", "--", "sleep", "9"),
        ("expose", "pod/pod", "--port=80", "--target-port=web", "--type=NodePort"),
        ("expose", "pod", "pod", "--port=80", "--target-port=81", "--name=x", "--protocol=UDP"),
    ],
    ids=" ".join,
)
async def test_the_same_manifest_from_the_same_words(both, tmp_path, words):
    kubectl, edgek = both
    folder = tmp_path / "folder"
    folder.mkdir()
    (folder / "lines").write_text("A=1\n\n # no\nB=x=y\n")
    (folder / "binary").write_bytes(b"\xff\0")
    words = [word.replace("DIR", str(folder)) for word in words]
    end = words.index("--") if "--" in words else len(words)
    words[end:end] = ["--dry-run=client", "-o", "yaml"]
    assert meant(await edgek(*words)) == meant(await kubectl(*words))


@needs_busybox
async def test_kubectl_copies_and_attaches(both, tmp_path, monkeypatch):
    kubectl, _ = both
    kubectl.delay_execs(monkeypatch)
    (tmp_path / "file").write_text("some")
    await kubectl("cp", str(tmp_path / "file"), f"default/pod:{tmp_path}/there")
    assert (tmp_path / "there").read_text() == "some"
    assert "some" in await kubectl("attach", "pod", "-i", stdin=b"some")
