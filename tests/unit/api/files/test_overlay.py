"""Overlays: typed changes by path, and mistakes told where they were written."""

import re
from pathlib import Path

import pytest

from edgek.client.failure import Failure
from edgek.procedures.manifests import files as manifests
from tests.support.readers import reader_of

BASE = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, labels: {app: web}}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: app
          image: web:1
          env:
            - {name: MODE, value: test}
          livenessProbe: {tcpSocket: {port: 80}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data:
  app.conf: old
"""
OVERLAY = """\
base: ../web
namespace: shop
patches:
  - target: deploy/web
    set:
      spec.replicas: 5
      spec.template.spec.containers[app].image: web:2
      spec.template.spec.containers[app].env[MODE].value: live
      spec.template.spec.containers[app].env[LEVEL]: {value: info}
      spec.template.spec.containers[log]: {image: "log:1"}
      spec.template.metadata.annotations[example.com/team]: shop
    remove:
      - spec.template.spec.containers[app].livenessProbe
  - target: ConfigMap/settings
    set:
      data[app.conf]: new
"""


@pytest.fixture
def write(tmp_path):
    def write(**files):
        for name, text in files.items():
            folder = tmp_path / name
            folder.mkdir(exist_ok=True)
            file = "overlay.yaml" if "patches:" in text or "base:" in text else "web.yaml"
            (folder / file).write_text(text)
        return str(tmp_path / list(files)[-1])

    return write


def load(folder):
    return {it.doc["kind"]: it.doc for it in manifests.load(reader_of(folder), "default")}


def errors(folder):
    with pytest.raises(Failure) as caught:
        manifests.load(reader_of(folder), "default")
    return [
        line.replace(str(Path(folder).parent), "") for line in str(caught.value).split("\n")[1:]
    ]


def test_what_is_patched_and_what_stays(write):
    docs = load(write(web=BASE, prod=OVERLAY))
    deployment = docs["Deployment"]
    assert deployment["metadata"] == {"name": "web", "namespace": "shop", "labels": {"app": "web"}}
    assert deployment["spec"]["replicas"] == 5
    template = deployment["spec"]["template"]
    assert template["metadata"]["annotations"] == {"example.com/team": "shop"}
    assert template["spec"]["containers"] == [
        {
            "name": "app", "image": "web:2",
            "env": [{"name": "MODE", "value": "live"}, {"name": "LEVEL", "value": "info"}],
        },
        {"name": "log", "image": "log:1"},
    ]  # fmt: skip
    assert docs["ConfigMap"]["data"] == {"app.conf": "new"}


def test_an_overlay_of_an_overlay_and_manifests_beside_it(write):
    over = "base: ../prod\npatches: [{target: deploy/web, set: {spec.replicas: 7}}]"
    write(web=BASE, prod=OVERLAY)
    folder = write(big=over)
    extra = "apiVersion: v1\nkind: Secret\nmetadata: {name: key}\nstringData: {a: b}\n"
    (Path(folder) / "more.yaml").write_text(extra)
    docs = load(folder)
    assert docs["Deployment"]["spec"]["replicas"] == 7
    assert docs["Deployment"]["spec"]["template"]["spec"]["containers"][0]["image"] == "web:2"
    assert docs["Secret"]["metadata"]["name"] == "key"


def test_mistakes_in_paths_are_told_with_the_nearest_name(write):
    patches = """\
base: ../web
patches:
  - target: deploy/wbe
  - target: deploy/web
    set:
      spec.replica: 5
      spec.template.spec.containers[ap].image: x
      spec.template.spec.containers.image: x
      spec.replicas.x: 1
      "[0]": 1
    remove: [spec.template.spec.container]
"""
    told = errors(write(web=BASE, prod=patches))
    for line, words in (
        (3, 'the base has no deploy/wbe (did you mean "Deployment/web"?)'),
        (6, 'spec.replica: unknown field (did you mean "replicas"?)'),
        (7, 'there is no entry ap (did you mean "app"?)'),
        (8, "expected a list entry (give its name or number)"),
        (9, "replicas has no fields"),
        (10, "[0]: cannot read '[0]'"),
        (11, 'spec.template.spec.container: unknown field (did you mean "containers"?)'),
    ):
        assert any(it.startswith(f"/prod/overlay.yaml:{line}:") and words in it for it in told), (
            told
        )
    assert len(told) == 7


REMOVAL = "    remove:\n      - spec.template.spec.containers[app].livenessProbe\n"


def test_mistakes_in_the_result_are_told_where_they_were_written(write):
    over = OVERLAY.replace("spec.replicas: 5", "spec.replicas: many").replace("{value: info}", "5")
    told = errors(write(web=BASE.replace("tcpSocket", "tcpSokcet"), prod=over))
    assert [re.sub(r":\d+: ", ": ", line, count=1) for line in told] == [
        "/prod/overlay.yaml:6: spec.replicas: expected an integer, got 'many'",
        "/prod/overlay.yaml:9: spec.template.spec.containers[0].env[1]: "
        "expected a mapping, got the number 5",
    ], "the misspelled probe is removed"
    kept = over.replace(REMOVAL, "")
    (told,) = [e for e in errors(write(prod=kept)) if "tcpSokcet" in e]
    assert told.startswith("/web/web.yaml:14:27: ")


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("base: ../web\npatchs: []", 'patchs: unknown field (did you mean "patches"?)'),
        ("base: [\npatches:", "overlay.yaml:"),
        ("base: https://example.com/x", "a base must be a local folder"),
        ("base: ../nowhere", "is not a folder"),
        ("base: ../prod", "check `base` for a loop"),
        ("patches: []", "no manifests"),
    ],
)
def test_overlays_that_are_none(write, text, words):
    with pytest.raises(Failure) as caught:
        manifests.load(reader_of(write(web=BASE, prod=text)), "default")
    assert words in str(caught.value)
