"""Manifests as other tools and editors write them: read right, or refused with the real cause."""

import pytest

from edgek.api.files.documents import load_one
from edgek.api.manifest import load
from edgek.errors import Invalid
from edgek.procedures.manifests import files as manifests
from edgek.procedures.manifests.finding import inside
from tests.support.readers import reader_of

SERVICE = """\
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  selector:
    app: web
  ports:
    - port: 80
      targetPort: 8080
"""
POD = """\
apiVersion: v1
kind: Pod
metadata: {{name: web, labels: {{tty: {word}}}}}
spec:
  hostPID: no
  containers:
    - name: app
      image: web:1
      tty: {word}
      env: [{{name: A, value: {word}}}]
      securityContext: {{readOnlyRootFilesystem: {word}}}
"""


def errors_of(text):
    with pytest.raises(Invalid) as caught:
        load(text.encode())
    return "\n".join(map(str, caught.value.errors))


@pytest.mark.parametrize(
    ("word", "meaning"),
    [("yes", True), ("On", True), ("Y", True), ("NO", False), ("off", False), ("n", False)],
)
def test_yaml_1_1_booleans_count_in_boolean_fields_only(word, meaning):
    text = POD.format(word=word).encode()
    for doc in (load(text)[0].doc, load_one(text)):
        (container,) = doc["spec"]["containers"]
        assert container["tty"] is meaning
        assert container["securityContext"]["readOnlyRootFilesystem"] is meaning
        assert container["env"][0]["value"] == doc["metadata"]["labels"]["tty"] == word


def test_a_quoted_word_is_no_boolean():
    assert "got 'yes' (write it without quotes)" in errors_of(POD.format(word='"yes"'))


def test_booleans_in_lists_and_behind_aliases():
    text = b"""
apiVersion: v1
kind: ConfigMapList
items:
  - {metadata: {name: a}, data: &shared {immutable: yes}}
  - {metadata: {name: b}, <<: *shared}
"""
    first, second = load(text)
    assert first.obj.data == {"immutable": "yes"}
    assert second.obj.immutable is True


def test_booleans_in_an_overlay(tmp_path):
    (tmp_path / "pod.yaml").write_text(POD.format(word="no"))
    (tmp_path / "overlay.yaml").write_text("""
patches:
  - target: Pod/web
    set:
      spec.containers[app].tty: on
      spec.containers[app].env[A].value: on
      spec.containers[log]: {image: "log:1", stdin: yes}
""")
    (pod,) = manifests.load(reader_of(tmp_path), "default")
    app, log = pod.doc["spec"]["containers"]
    assert (app["tty"], app["env"][0]["value"], log["stdin"]) == (True, "on", True)


@pytest.mark.parametrize(
    ("old", "new", "advice"),
    [
        ("port: 80", "port: 0100", "a leading zero is ambiguous: write 100, or 64 if"),
        ("port: 80", "port: 080", "write it as 80"),
        ("port: 80", "port: 8_080", "write it as 8080"),
        ("port: 80", 'port: "80"', "write it without quotes"),
        ("8080", '"8080"', "a port number has no quotes"),
        ("8080", "08080", "a port number has no leading zero"),
        ("apiVersion", "```yaml\napiVersion", "a Markdown code fence"),
        ("kind: ", "kind:\xa0", "line 2, column 6 has a no-break space (U+00A0)"),
        ("apiVersion: ", "apiVersion:\xa0", "line 1, column 12 has a no-break space"),
        ("name: ", "name:\xa0", "a no-break space"),
        ("name: ", "name\xa0: ", "a no-break space"),
        ("  name: ", "\xa0\xa0name: ", "a no-break space"),
        ("port: 80", "port:\xa080", "line 9, column 12 has a no-break space"),
        ("name: web", "name: web\u200b", "an invisible character (U+200B)"),
    ],
)
def test_the_hint_names_the_real_cause(old, new, advice):
    assert advice in errors_of(SERVICE.replace(old, new))


def test_a_no_break_space_in_a_value_is_kept():
    text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata:\n  a: Note:\xa05\xa0km\n"
    assert load(text.encode())[0].obj.data == {"a": "Note:\xa05\xa0km"}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le"])
@pytest.mark.parametrize("joint", ["\ufeff---\n", "---\n\ufeff"])
def test_joined_files_may_each_have_a_byte_order_mark(joint, encoding):
    text = "\ufeff" + SERVICE + joint + SERVICE.replace("web", "api")
    assert [m.key.name for m in load(text.encode(encoding))] == ["web", "api"]


def test_joined_json_files_may_each_have_a_byte_order_mark():
    one = '\ufeff{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "N"}}\n'
    text = one.replace('"N"', '"a"') + one.replace('"N"', '"b"')
    assert [m.key.name for m in load(text.encode(), "all.json")] == ["a", "b"]


def test_files_joined_without_a_separator():
    assert 'put a line "---" between two objects' in errors_of(f"\ufeff{SERVICE}\ufeff{SERVICE}")


def test_a_folder_is_read_whatever_the_case_of_its_suffixes(tmp_path, capsys):
    for name in ("a.YML", "b.Yaml", "c.yaml.txt", "notes.txt"):
        (tmp_path / name).write_text(SERVICE)
    assert inside(reader_of(), tmp_path) == [str(tmp_path / "a.YML"), str(tmp_path / "b.Yaml")]
    (warning,) = capsys.readouterr().err.splitlines()
    assert "c.yaml.txt is ignored" in warning
