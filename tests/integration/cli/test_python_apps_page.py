"""Every command on the manual's page about applications works, against a real API server."""

import re
import shlex
import shutil

from edgek.api.meta import ObjectKey
from edgek.cli import manual
from tests.support.paths import ROOT
from tests.support.server.command import edgek  # noqa: F401

PAGE = manual.text("python-apps")
FILE = r"Save this as `([\w./]+)`.*?^```\w+\n(.*?)^```"
OVERLAY = """
base: ../nginx.py
valuesFiles: [../site.yaml]
values: {replicas: 5}
patches:
  - target: Deployment/nginx
    set:
      spec.template.spec.nodeSelector: {site: shop}
"""


def spec(edgek, kind, name):  # noqa: F811
    return edgek.world.store.get(ObjectKey(kind, "default", name))["spec"]


def write(folder, name, text):
    (folder / name).parent.mkdir(exist_ok=True)
    (folder / name).write_text(text)


async def test_the_commands_work_in_their_order(edgek, monkeypatch):  # noqa: F811
    monkeypatch.chdir(edgek.home)
    for name, text in re.findall(FILE, PAGE, re.M | re.S):
        write(edgek.home, name, text)
    for line in "".join(re.findall(r"^```sh\n(.*?)^```", PAGE, re.M | re.S)).splitlines():
        await edgek(*shlex.split(line, comments=True)[1:])
    claim = spec(edgek, "PersistentVolumeClaim", "notes")
    assert claim["resources"]["requests"] == {"storage": "5Gi"}

    write(edgek.home, "manifests/web.yaml", edgek.file.read_text())
    await edgek(*re.search(r"`edgek (convert .*?)`", PAGE)[1].split())
    lines = re.search(r"Write `(base: .*?)` in it, with `(values: .*?)`", PAGE).groups()
    write(edgek.home, "prod/overlay.yaml", "\n".join(lines))
    assert "storage: 5Gi" in await edgek("render", "-k", "prod")


async def test_the_longer_example_takes_values_from_each_place(edgek, monkeypatch):  # noqa: F811
    monkeypatch.chdir(edgek.home)
    shutil.copy(ROOT / "fixtures/apps-python/nginx.py", edgek.home)
    write(edgek.home, "site.yaml", "host: www.example.com\nresources: {memory: 128Mi}\n")
    write(edgek.home, "prod/overlay.yaml", OVERLAY)
    for line in (
        "explain -f nginx.py",
        "schema -f nginx.py",
        "plan -f nginx.py --values site.yaml",
        "apply -f nginx.py --values site.yaml --set replicas=3 --set resources.cpu=100m",
        "diff -f nginx.py --prune",
        "apply -f nginx.py --prune",
        "apply -k prod",
    ):
        await edgek(*line.split(), code=int(line.startswith(("diff", "plan"))))
    assert spec(edgek, "Deployment", "nginx")["replicas"] == 5
    assert spec(edgek, "Ingress", "nginx")["rules"][0]["host"] == "www.example.com"
