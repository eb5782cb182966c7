"""The names of `edgek.manifests` stay, and mypy checks applications against them."""

import inspect
import re
import subprocess
import sys
from pathlib import Path

import attrs

from edgek import manifests
from edgek.api.registry import KINDS
from edgek.cli.root import run
from tests.support.paths import FIXTURES, ROOT

NAMES = Path(__file__).with_name("public_names.txt")
BAD = """\
from edgek.manifests import *
ResourceRequirements(limits={"cpu": "100m", "memory": Quantity.parse("1Gi"), "gpu": 1})
Container(name="a", args=["-v"], command=("sh",), ports=[ContainerPort(container_port=80)])
Container(name="a", imagee="x")  # call-arg
Container(image="x")  # call-arg
Container(name="a", command="sh")  # arg-type
Container(name="a", ports=[ServicePort(port=80)])  # list-item
DeploymentSpec(replicas="3")  # arg-type
Deployment(status=None)  # call-arg
make_deployment("a", "a:1", port="80")  # arg-type
make_service(Service())  # arg-type
"""


def public_names():
    """Each name with its fields, or with its parameters and how they are passed."""
    for name in manifests.__all__:
        value = getattr(manifests, name)
        if inspect.isclass(value):
            yield name, list(attrs.fields_dict(value))
        else:
            given = enumerate(inspect.signature(value).parameters.values())
            yield name, [p.name if p.kind is p.KEYWORD_ONLY else f"{n}:{p.name}" for n, p in given]


def test_every_kind_is_offered():
    assert all(issubclass(getattr(manifests, kind.name), kind.cls) for kind in KINDS.kinds)


def test_no_public_name_is_lost():
    """Add new names to the file. Never remove one."""
    now = dict(public_names())
    pinned = {name: rest for name, *rest in map(str.split, NAMES.read_text().splitlines())}
    assert pinned.keys() == now.keys()
    assert [
        (name, f) for name, fields in pinned.items() for f in fields if f not in now[name]
    ] == []


def test_the_stub_is_current():
    done = subprocess.run([sys.executable, ROOT / "scripts" / "stubs", "--check"])
    assert done.returncode == 0, "run scripts/stubs"


def test_the_manuals_application_renders_and_refuses_as_the_page_shows(tmp_path, capsys):
    page = (ROOT / "edgek" / "docs" / "manifests.md").read_text()
    (application,) = re.findall(r"^```python\n(.*?)^```", page, re.M | re.S)
    (tmp_path / "notes.py").write_text(application)
    render = ["render", "-f", str(tmp_path / "notes.py"), "--set"]
    assert run([*render, "size=5Gi"]) == 0
    assert "storage: 5Gi" in capsys.readouterr().out
    assert run([*render, "size=big"]) == 1
    assert f"```text\n{capsys.readouterr().err}```" in page


def test_mypy_accepts_the_examples_and_finds_each_mistake(tmp_path):
    (tmp_path / "bad.py").write_text(BAD)
    page = (ROOT / "edgek" / "docs" / "manifests.md").read_text()
    for n, block in enumerate(re.findall(r"^```python\n(.*?)^```", page, re.M | re.S)):
        if "def manifests" in block:
            (tmp_path / f"example{n}.py").write_text(block)
    files = [*tmp_path.glob("*.py"), FIXTURES / "apps-python" / "nginx.py"]
    command = [sys.executable, "-m", "mypy", "--no-pretty", "--follow-imports=silent", *files]
    command += ["--cache-dir", tmp_path / "cache"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    found = re.findall(r"(\w+\.py):(\d+): error: .*\[(.*)\]$", done.stdout, re.M)
    lines = enumerate(BAD.splitlines(), 1)
    assert found == [("bad.py", str(n), line.split("# ")[1]) for n, line in lines if "#" in line]
