"""`include` and `extends` bring in other files, with their own folders and variables."""

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from edgek.errors import Invalid
from edgek.projects.compose.names import Purpose
from edgek.projects.compose.reading import model
from edgek.sources import process
from tests.support.objects.files import write
from tests.unit.projects.compose.loaded import VALUES, errors, project, web

DATABASE = """\
name: other
services:
  db:
    image: db:$TAG-$OUTER
    build: {args: [TAG]}
    env_file: db.env
    environment: [TAG]
    secrets: [key]
    volumes: [./data:/a, ../shared:/b, '${PWD}/top:/c', /srv:/d]
secrets: {key: {file: key}}
"""
FILES = {
    ".env": "OUTER=top",
    "db/compose.yaml": DATABASE,
    "db/.env": "TAG=1\nOUTER=lost",
    "db/db.env": "COPY=$TAG",
    "db/key": "sesame",
}


def sources(service):
    return [mount["source"] for mount in service["volumes"]]


def test_an_included_project_has_its_own_folder_and_variables():
    loaded = project(web("user: ${TAG:-unset}") + "include: [db/compose.yaml]", FILES)
    db = loaded.doc["services"]["db"]
    assert (loaded.name, db["image"]) == ("shop", "db:1-top")
    assert db["environment"] == {"TAG": "1", "COPY": "1"}
    assert sources(db) == ["./db/data", "./shared", "./top", "/srv"]
    assert loaded.doc["secrets"]["key"]["data"] == b"sesame"
    assert loaded.doc["services"]["web"]["user"] == "unset"
    assert loaded.dockerfiles == ("shop/db/Dockerfile",)


def test_the_long_form_merges_files_and_the_including_file_wins():
    text = """\
include: [{path: [x/a.yaml, x/b.yaml], project_directory: y, env_file: z.env}]
services: {web: {user: outer, dns: !reset null}}
"""
    files = {
        "x/a.yaml": web("volumes: [./d:/d]"),
        "x/b.yaml": "services: {web: {image: $A, user: inner, dns: 10.0.0.1}}",
        "y/.env": "A=unread",
        "z.env": "A=named",
    }
    service = project(text, files).doc["services"]["web"]
    assert (service["image"], service["user"], sources(service)) == ("named", "outer", ["./y/d"])
    assert "dns" not in service


def test_a_file_that_is_included_twice_runs_its_hook_once():
    files = {"a.yaml": "include: [b.yaml]", "b.yaml": web("post_start: [{command: a}]")}
    service = project("include: [a.yaml, b.yaml]", files).doc["services"]["web"]
    assert service["post_start"] == [{"command": ["a"]}]


def test_extends_follows_a_chain_and_leaves_its_bases_alone():
    text = """\
services:
  worker: {extends: web, environment: [A=worker], ports: !reset []}
  web: {extends: {file: x/a.yaml, service: web}, volumes: [./own:/own], ports: [80]}
"""
    files = {
        "x/a.yaml": """\
services:
  web: {extends: base, volumes: [./a:/a]}
  base: {extends: {file: y/b.yaml, service: web}, environment: [A=base, B=base]}
  unused: {nonsense: 1}
""",
        "x/y/b.yaml": web("volumes: [./b:/b]"),
    }
    services = project(text, files).doc["services"]
    assert services.keys() == {"web", "worker"}
    assert sources(services["worker"]) == ["./x/y/b", "./x/a", "./own"]
    assert services["worker"]["environment"] == {"A": "worker", "B": "base"}
    assert services["web"]["environment"]["A"] == "base"
    assert "ports" not in services["worker"]


EXTENDS = web("extends: {file: a.yaml, service: web}")


@pytest.mark.parametrize(
    ("text", "other", "place", "words"),
    [
        ("include: [a.yaml]", "\ninclude: [compose.yaml]", "a.yaml:2", "a cycle of includes"),
        ("include: [a.yaml]", web("ports: [x]"), "a.yaml:4", "expected a port"),
        ("include: [a.yaml]", "x-edgek: {}", "a.yaml:1", "move them into its services"),
        ("include: [../a.yaml]", "", "compose.yaml:1", "outside the tree"),
        ("include: ['oci://example.org/a']", "", "compose.yaml:1", "only local files"),
        (EXTENDS, EXTENDS.replace("a.yaml", "compose.yaml"), "a.yaml:4", "a cycle of `extends`"),
        (EXTENDS, web("networks: [back]"), "a.yaml:4", "'back' is not defined"),
        (EXTENDS, "services: {webb: {}}", "compose.yaml:4", 'did you mean "webb"'),
        (web("volumes_from: [web]"), "", "compose.yaml:4", "a circle"),
        (web("volumes_from: ['container:x']"), "", "compose.yaml:4", "the container name 'x'"),
    ],
)
def test_errors_name_the_file_that_has_them(text, other, place, words):
    message = errors(text, {"a.yaml": other})
    assert message.startswith(f"shop/{place}:")
    assert words in message


def test_small_files_cannot_multiply_without_limit():
    doubling = {f"f{n}": f"include: [f{n + 1}, f{n + 1}]" for n in range(15)} | {"f15": web("")}
    assert "more than 500 includes" in errors("include: [f0]", doubling)
    chain = "".join(f"  s{n}: {{extends: s{n + 1}}}\n" for n in range(30))
    assert "extend each other" in errors(f"services:\n{chain}")
    copies = "".join(f"  s{n}: {{extends: web}}\n" for n in range(200))
    assert "expands to more than" in errors(web("user: " + "x" * 100_000) + copies)


async def test_a_tree_runs_an_included_project_once_and_follows_its_files(tmp_path):
    files = {
        "app/compose.yaml": "include: [../db/compose.yaml]\n" + EXTENDS.replace("a.yaml", "base"),
        "app/base": web(""),
        "db/compose.yaml": "services: {db: {image: db}}",
    }
    write(tmp_path, files)
    built = await process.build(tmp_path, name="site", bytes_max=1 << 20)
    keys = [manifest.key for manifest in built.manifests if manifest.key.kind == "Deployment"]
    assert {(key.namespace, key.name) for key in keys} == {("app", "db"), ("app", "web")}
    read = {str(tmp_path / name) for name in (*files, "db/.env")}
    assert read <= built.inputs.keys() & built.definitions
    (record,) = built.records
    assert record.files.keys() == {"compose.yaml", "base"}
    assert record.left_out == {"../db/compose.yaml": "OutsideFolder"}


PATHS = st.sampled_from(["compose.yaml", "x/a.yaml", "a.yaml", "../compose.yaml", "x", "", "$A"])
NAMES = st.sampled_from(["web", "db"])


def mappings(required=None, **optional):
    return st.fixed_dictionaries(required or {}, optional=optional)


SERVICES = mappings(
    {"image": st.just("a")},
    extends=NAMES | mappings(service=NAMES, file=PATHS),
    volumes_from=st.lists(NAMES, max_size=1),
    volumes=st.just(["./d:/d", "/e", "${A:-.}:/f"]),
    build=VALUES | mappings(context=VALUES, args=VALUES),
)
INCLUDES = PATHS | mappings({"path": PATHS | VALUES}, env_file=PATHS, project_directory=PATHS)
DOCUMENTS = mappings(
    {"services": st.dictionaries(NAMES, SERVICES)}, include=st.lists(INCLUDES, max_size=2)
).map(lambda doc: yaml.safe_dump(doc).replace(": null", ": !reset null"))


@given(DOCUMENTS, DOCUMENTS, st.sampled_from(Purpose))
def test_any_files_that_name_each_other_load_or_are_refused_with_a_place(text, other, purpose):
    try:
        loaded = project(text, {"x/a.yaml": other}, purpose=purpose)
        problems = loaded.warnings
        model.of(loaded, (), is_interpolated=purpose is not Purpose.SHOW_WRITTEN)
    except Invalid as invalid:
        problems = invalid.errors
        assert problems
    assert all(problem.file.startswith("shop/") and problem.line for problem in problems)
