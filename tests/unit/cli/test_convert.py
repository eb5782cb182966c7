"""`edgek convert --to python` writes a file that renders to the objects it was given."""

import json
import random
import subprocess
import sys
import types

import pytest

from edgek.api import codec
from edgek.api.files.documents import read_all
from edgek.cli.manifests.python_layout import INDENT, Layout, Text
from edgek.cli.manifests.python_source import application
from edgek.manifests._documents import to_document
from tests.support.paths import ROOT

APPS = ROOT / "fixtures" / "apps"
FIXTURES = sorted(APPS.glob("*.yaml"))
ODD = [
    *"\"'\\\n\n\n\t\r\0\x0c\x1b\x7f\x85\xa0\u2028\u202e\ufeffé😀{}#  ",
    '"""', "'''", "\\\n", "\\N{DASH}", "\n    ", "word", "class", "some words " * 5, "x" * 70,
]  # fmt: skip


def edgek(*arguments, stdin=""):
    argv = [sys.executable, "-m", "edgek.cli.main", *map(str, arguments)]
    return subprocess.run(argv, input=stdin, capture_output=True, encoding="utf-8")


def convert(path, stdin=""):
    return edgek("convert", "-f", path, "--to", "python", stdin=stdin)


def documents(text):
    return [it.value for it in read_all(text.encode(), "test.yaml")]


def objects(docs):
    """Typed but without defaults, so that `cpu: 1` equals `cpu: "1"` and nothing may be added."""
    return [codec.structure(doc) for doc in docs]


def rendered(source):
    module = types.ModuleType(__name__)
    exec(compile(source.encode(), "app.py", "exec"), vars(module))
    return [to_document(obj) for obj in module.manifests(module.Params())]


def config_map(name, data=None, **metadata):
    doc = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, **metadata}}
    return doc if data is None else {**doc, "data": data}


@pytest.fixture(scope="module")
def converted_apps(tmp_path_factory):
    done = convert(APPS)
    assert (done.returncode, done.stderr) == (0, "")
    file = tmp_path_factory.mktemp("convert") / "app.py"
    file.write_text(done.stdout)
    return file


@pytest.mark.parametrize("file", FIXTURES, ids=lambda file: file.stem)
def test_each_fixture_renders_to_the_same_objects(file):
    docs = documents(file.read_text())
    source = application(docs)
    assert objects(rendered(source.text)) == objects(docs)
    assert source.dropped == []


def test_edgek_render_prints_the_objects_of_the_converted_folder(converted_apps):
    done = edgek("render", "-f", converted_apps)
    assert done.returncode == 0, done.stderr
    docs = [doc for file in FIXTURES for doc in documents(file.read_text())]
    assert objects(documents(done.stdout)) == objects(docs)


def test_the_output_is_formatted_and_has_no_unused_imports(converted_apps):
    ruff = [sys.executable, "-m", "ruff"]
    settings = ["--isolated", "--no-cache", "--line-length=100", converted_apps]
    subprocess.run([*ruff, "check", "--select=E,F,W", *settings], check=True)
    subprocess.run([*ruff, "format", "--diff", *settings], check=True)


def test_mypy_accepts_the_output(converted_apps):
    argv = [sys.executable, "-m", "mypy", "--strict", "--follow-imports=silent", converted_apps]
    done = subprocess.run(argv, cwd=APPS.parents[1], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout


def test_odd_text_stays_the_same_and_within_the_width():
    rng = random.Random(20)
    blocks = 0
    for _ in range(3000):
        alphabet = [*rng.sample(ODD, rng.randint(1, 6)), "\n", "a"]
        text = "".join(rng.choices(alphabet, k=rng.randint(0, 12)))
        layout = Layout()
        lines = layout.lines(Text(text), INDENT * rng.randint(0, 12), "value = ")
        source = "from textwrap import dedent\nif True:\n " + "\n".join(lines)
        names = {}
        exec(source.encode(), names)
        assert names["value"] == text, source
        assert all(len(line) <= 100 and line.isprintable() for line in lines), source
        assert all(line == line.rstrip() for line in lines), source
        blocks += layout.uses_dedent
    assert blocks > 300


def test_odd_text_stays_the_same_in_keys_and_values():
    rng = random.Random(21)
    texts = ["".join(rng.choices(ODD, k=rng.randint(0, 8))) for _ in range(200)]
    docs = [config_map("odd", dict(zip(texts, reversed(texts), strict=True)))]
    assert rendered(application(docs).text) == docs


def test_names_that_collide_or_mean_something_in_python_get_functions_of_their_own():
    names = ["class", "manifests", "dedent", "a-b", "a.b", "1st", "x" * 200, "x" * 201]
    docs = [config_map(name) for name in names] + [config_map("a-b", namespace="other")]
    source = application(docs).text
    assert rendered(source) == docs
    assert max(map(len, source.splitlines())) <= 100


def test_a_small_file_reads_as_if_written_by_hand():
    doc = config_map("site", {"nginx.conf": 'server {\n    return 200 "ok";\n}\n'})
    assert convert("-", json.dumps(doc)).stdout.endswith('''
def manifests(params: Params) -> list[Object]:
    return [site_config_map(params)]


def site_config_map(params: Params) -> ConfigMap:
    return ConfigMap(
        metadata=ObjectMeta(name="site"),
        data={
            "nginx.conf": dedent("""\\
                server {
                    return 200 "ok";
                }
                """),
        },
    )
''')


def test_an_export_loses_only_what_edgek_would_drop_and_ignored_fields_are_named():
    done = convert(
        "/dev/stdin",  # A pipe can be read only once.
        """\
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: null, uid: abc, creationTimestamp: null, generation: 3}
spec:
  hostIPC: false
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 0
  containers: [{name: web, image: web, resources: {limits: {cpu: 0.5}}}]
  volumes: [{name: a, emptyDir: {}}, {name: b, secret: {secretName: b, defaultMode: 256}}]
status: {phase: Running}
""",
    )
    assert done.stderr == "Warning: /dev/stdin:5:3: spec.hostIPC: left out, as edgek ignores it\n"
    assert "default_mode=0o400" in done.stdout
    spec = {
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": 0,
        "containers": [{"name": "web", "image": "web", "resources": {"limits": {"cpu": "0.5"}}}],
        "volumes": [
            {"name": "a", "emptyDir": {}},
            {"name": "b", "secret": {"secretName": "b", "defaultMode": 256}},
        ],
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": spec}
    assert rendered(done.stdout) == [pod]


def test_an_overlay_is_converted_with_its_changes(tmp_path):
    (tmp_path / "base").mkdir()
    (tmp_path / "base" / "a.json").write_text(json.dumps(config_map("a", {"level": "debug"})))
    (tmp_path / "overlay.yaml").write_text(
        "base: base\nnamespace: shop\npatches: [{target: ConfigMap/a, set: {data.level: info}}]\n"
    )
    expected = config_map("a", {"level": "info"}, namespace="shop")
    assert rendered(convert(tmp_path).stdout) == [expected]


def test_a_compose_project_becomes_the_same_objects_in_yaml_and_python():
    shop = APPS.parent / "compose" / "shop"
    done = edgek("convert", "-f", shop)
    docs = documents(done.stdout)
    assert objects(rendered(convert(shop).stdout)) == objects(docs)
    assert [doc["metadata"]["name"] for doc in docs if doc["kind"] == "Job"] == ["schema"]
    assert "compose-project" not in done.stdout
    assert "config-hash" not in done.stdout
    assert "keep these Secrets out of git: app-env, schema-env, db-env" in done.stderr
    assert "may run on any host" in done.stderr


def test_a_claim_template_loses_its_status():
    (doc,) = [d for d in documents((APPS / "postgres.yaml").read_text()) if "Set" in d["kind"]]
    expected = objects([doc])
    doc["spec"]["volumeClaimTemplates"][0] |= {"apiVersion": "v1", "status": {"phase": "Pending"}}
    source = application([doc])
    assert (objects(rendered(source.text)), source.dropped) == (expected, [])


def test_a_wrong_manifest_is_reported_and_nothing_is_printed():
    done = convert("-", "apiVersion: v1\nkind: Secret\nmetadata: {name: c}\ndta: {}\n")
    assert (done.returncode, done.stdout) == (1, "")
    assert "<stdin>:4:1: dta: unknown field" in done.stderr


def test_an_object_in_two_files_is_refused(tmp_path):
    for name in ("a.json", "b.json"):
        (tmp_path / name).write_text(json.dumps(config_map("a")))
    done = convert(tmp_path)
    assert (done.returncode, done.stdout) == (1, "")
    assert f"b.json: ConfigMap a is also defined in {tmp_path}/a.json" in done.stderr
