"""Every command on the manual's page about applications works, against a real API server."""

import re
import shlex

from edgek.api.meta import ObjectKey
from edgek.cli import manual
from tests.support.server.command import edgek  # noqa: F401

PAGE = manual.text("python-apps")
FILE = r"(?:Save this as|This is) `([\w./]+)`.*?^```\w+\n(.*?)^```"


async def test_the_commands_work_in_their_order(edgek, monkeypatch):  # noqa: F811
    monkeypatch.chdir(edgek.home)
    files = [*re.findall(FILE, PAGE, re.M | re.S), ("manifests/web.yaml", edgek.file.read_text())]
    for name, text in files:
        (edgek.home / name).parent.mkdir(exist_ok=True)
        (edgek.home / name).write_text(text)
    for line in "".join(re.findall(r"^```sh\n(.*?)^```", PAGE, re.M | re.S)).splitlines():
        _, verb, *words = shlex.split(line.partition(" > ")[0], comments=True)
        await edgek(verb, *words, code=int(verb in ("diff", "plan")))
    await edgek("apply", "-k", "prod")

    def spec(kind, name):
        return edgek.world.store.get(ObjectKey(kind, "default", name))["spec"]

    assert spec("PersistentVolumeClaim", "notes")["resources"]["requests"] == {"storage": "5Gi"}
    assert spec("Deployment", "nginx")["replicas"] == 5
    assert spec("Ingress", "nginx")["rules"][0]["host"] == "www.example.com"
