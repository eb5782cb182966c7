"""Parameters from values files and --set, their errors, their description and their schema."""

from __future__ import annotations

import enum
import json
from dataclasses import dataclass, field, make_dataclass
from pathlib import Path
from typing import Any, Literal

import attrs
import jsonschema
import pytest
from click.testing import CliRunner

from edgek.cli.manifests.explain import explain
from edgek.cli.manifests.schema import schema
from edgek.errors import Invalid
from edgek.manifests import Duration, Quantity, ResourceRequirements, Toleration
from edgek.manifests._classes import CLASSES
from edgek.manifests._documents import to_document
from edgek.sources.applications import params

MEMORY = Quantity.parse("64Mi")


class Mode(enum.Enum):
    FAST = "fast"
    SAFE = "safe"


@attrs.frozen
class Database:
    """Where the data is kept."""

    host: str
    port: int = attrs.field(default=5432, validator=attrs.validators.lt(65536))
    password: str = attrs.field(default="a", validator=attrs.validators.matches_re("[a-z]+"))


@dataclass
class Site:
    """A web site."""

    host: str
    """The public name."""
    tag: str = "latest"
    max_replicas: int = 1
    ratio: float = 0.5
    tls: bool = False
    mode: Mode = Mode.FAST
    workers: int | Literal["auto"] = "auto"
    memory: Quantity = MEMORY
    wait: Duration | None = None
    db: Database = field(default_factory=lambda: Database("pg"))
    mirrors: tuple[Database, ...] = ()
    aliases: list[str] = field(default_factory=lambda: ["www"])
    ports: tuple[int, int] = (80, 443)
    labels: dict[str, str] = field(default_factory=lambda: {"team": "web"})
    resources: ResourceRequirements = field(
        default_factory=lambda: ResourceRequirements(limits={"cpu": "1"})
    )
    tolerations: tuple[Toleration, ...] = ()

    def __post_init__(self):
        if self.max_replicas > 9:
            raise ValueError("at most 9 replicas")


def build(*texts, sets=(), cls=Site):
    return params.build(cls, [(f"{n}.yaml", t.encode()) for n, t in enumerate(texts)], sets)


def errors(*texts, sets=(), cls=Site):
    with pytest.raises(Invalid) as caught:
        build(*texts, sets=sets, cls=cls)
    return [str(error) for error in caught.value.errors]


def source_line(error):
    file, line, _ = error.split(":", 2)
    return Path(file).read_text().splitlines()[int(line) - 1].strip()


def test_files_are_merged_in_order_over_the_defaults_and_then_each_set():
    site = build(
        "host: a\ndb: {port: 1}\nlabels: {x: '1'}\naliases: [a, b]\ntls: yes\ntag: no",
        "",
        "# only a comment\n",
        '{"host": "b", "db": {"password": "b"}, "labels": {"team": null}, "aliases": ["c"]}',
        "db:\n  # port: 3\n",
        sets=["db.port=2"],
    )
    database = Database("pg", 2, "b")
    assert site == Site("b", "no", tls=True, db=database, labels={"x": "1"}, aliases=["c"])


@pytest.mark.parametrize(
    ("argument", "name", "value"),
    [
        ("tag=1.10", "tag", "1.10"),
        ("tag=null", "tag", "null"),
        ("tag=a=b,c", "tag", "a=b,c"),
        ("tag=", "tag", ""),
        ("ratio=2", "ratio", 2.0),
        ("tls=True", "tls", True),
        ("mode=safe", "mode", Mode.SAFE),
        ("workers=4", "workers", 4),
        ("memory=1Gi", "memory", Quantity.parse("1Gi")),
        ("wait=1m", "wait", Duration.parse("60s")),
        ("wait=null", "wait", None),
        ("aliases=a,1.10", "aliases", ["a", "1.10"]),
        ("aliases={a,b}", "aliases", ["a", "b"]),
        ("aliases=[1.10, 'a,b']", "aliases", ["1.10", "a,b"]),
        ("aliases=", "aliases", []),
        ("aliases[1]=b", "aliases", ["www", "b"]),
        ("ports[1]=8443", "ports", (80, 8443)),
        ("mirrors[0].host=m", "mirrors", (Database("m"),)),
        ("mirrors=[{host: m, port: 1}]", "mirrors", (Database("m", 1),)),
        ("labels.a.io/b=1", "labels", {"team": "web", "a.io/b": "1"}),
        (r"labels.a\.io/b=1", "labels", {"team": "web", "a.io/b": "1"}),
        ("labels[a.io/b]=1", "labels", {"team": "web", "a.io/b": "1"}),
        ("labels.team=null", "labels", {}),
        ("labels=null", "labels", {}),
    ],
)
def test_set_is_read_by_the_declared_type(argument, name, value):
    found = getattr(build(sets=["host=a", argument]), name)
    assert (found, type(found)) == (value, type(value))


def test_all_mistakes_come_at_once_with_their_places():
    *given, missing = errors(
        "tag: 1.10\nmaxReplicas: 3\nmode: saef\nports: [1]\nmirrors:\n- port: 1",
        "ratio: '1'\nport: 1\ndb: {port: 70000}\ndb.host: a",
        sets=["wait=5", "aliases[3]=a", "tag.x=1", "tls", "tag=a,tls=true"],
    )
    assert given == [
        "0.yaml:1:6: tag: expected a string, got a number (put it in quotes)",
        '0.yaml:2:1: maxReplicas: unknown parameter (did you mean "max_replicas"?)',
        '0.yaml:3:7: mode: expected one of fast, safe (did you mean "safe"?)',
        "0.yaml:4:8: ports: expected a list of 2 items, got 1",
        "1.yaml:1:8: ratio: expected a number, got a string (write it without quotes)",
        '1.yaml:2:1: port: unknown parameter (did you mean "db.port"?)',
        "1.yaml:4:1: db.host: unknown parameter "
        "(in a values file, write each part of a name as a key of its own)",
        "--set wait: expected a duration such as 30s, 5m or 1h30m",
        "--set aliases[3]: expected an index from 0 to 1",
        "--set tag.x: tag is a string, which has no parts",
        "--set tls: expected NAME=VALUE",
        "--set tag: expected one parameter, got several "
        "(give each its own --set, or put a value that looks like this in a values file)",
        "0.yaml:6:3: mirrors[0].host: missing parameter, expected a string "
        "(give it with --set mirrors[0].host=VALUE or in a values file)",
        "1.yaml:3:12: db.port: 'port' must be < 65536: 70000",
    ]
    assert "host: missing parameter, expected a string" in missing
    assert source_line(missing) == "host: str"


def test_an_unreadable_file_does_not_make_its_parameters_missing():
    assert errors("host: a\n\ttag: b")[0].startswith("0.yaml:2:1: expected YAML")
    assert errors("- host: a") == ["0.yaml:1:1: expected a mapping, got a list"]
    assert errors("host: a\nhost: b") == ["0.yaml:2:1: key 'host' is written twice, first at 1:1"]


def test_the_error_of_post_init_is_at_its_line():
    [error] = errors("host: a\nmax_replicas: 10")
    assert error.endswith(": at most 9 replicas")
    assert source_line(error).startswith("raise ValueError")


def test_no_error_repeats_a_secret():
    sets = ["db.password=HUNTER2", "db.pasword=HUNTER2", "tls=HUNTER2", "host:HUNTER2", "HUNTER2"]
    found = errors("host: a\nmemory: HUNTER2\nmode: HUNTER2\nlabels: HUNTER2", sets=sets)
    assert len(found) == 8
    assert "HUNTER2" not in "".join(found)


@dataclass
class Talkative:
    mirrors: list[Database]
    env: dict[str, str]

    def __post_init__(self):
        raise ValueError(f"{self.mirrors[0].password} and {self.env}")


def test_the_error_of_a_check_hides_nested_secrets():
    sets = ["mirrors=[{host: a, password: hunter}]", "env={API_TOKEN: abc, MODE: x}"]
    [error] = errors(sets=sets, cls=Talkative)
    assert error.endswith(": *** and {'API_TOKEN': '***', 'MODE': 'x'}")


def test_parts_of_manifests_keep_their_spelling_and_gain_no_defaults():
    site = build(
        "host: a\ntolerations: [{tolerationSeconds: 5}]", sets=["resources.limits.memory=1Gi"]
    )
    assert to_document(site.tolerations[0]) == {"tolerationSeconds": 5}
    assert to_document(site.resources) == {"limits": {"cpu": "1", "memory": "1Gi"}}


def test_every_class_of_manifests_can_be_a_parameter():
    cls = make_dataclass("All", [(name, of | None, None) for name, of in CLASSES.items()])
    assert set(params.json_schema(cls)["properties"]) == set(CLASSES)
    assert "Container  <Container or null>  default: null" in params.describe(cls)


@dataclass
class Unusable:
    anything: Any
    bare: list
    unknown: Missing  # noqa: F821
    mixed: int | list[int]
    again: Unusable | None


def test_each_unsupported_annotation_is_reported_at_its_line():
    found = errors(cls=Unusable)
    assert [source_line(e).split(":")[0] for e in found] == list(Unusable.__annotations__)
    assert "Unusable.bare: a parameter cannot have the type list (use str, int" in found[1]
    assert "expected an attrs class or a dataclass" in errors(cls=Mode)[0]


def test_the_description_has_types_defaults_and_docstrings():
    text = params.describe(Site)
    for part in (
        "DESCRIPTION:\n  A web site.\n",
        "  host  <string>  required\n    The public name.\n",
        '  mode  <fast | safe>  default: "fast"\n',
        '  memory  <quantity>  default: "64Mi"\n',
        "  db  <Database>\n    Where the data is kept.\n",
        '  db.host  <string>  default: "pg"\n',
        "  mirrors[N].host  <string>  required\n",
        '  resources  <ResourceRequirements>  default: {"limits": {"cpu": "1"}}\n',
    ):
        assert part in text


def test_the_schema_accepts_exactly_what_build_accepts():
    found = json.loads(json.dumps(params.json_schema(Site)))
    jsonschema.Draft7Validator.check_schema(found)
    validator = jsonschema.Draft7Validator(found)
    values = [
        None, True, 0, 3, 3.0, 1.5, "", "3", "auto", "safe", "30s", "1Gi", [], ["a"], [1, 2],
        [None], [{}], [{"host": "a"}], [{"key": "a"}], {}, {"port": 1}, {"port": "1"}, {"a": "b"},
        {"a": None}, {"limits": {"cpu": 1}}, {"limits": {"cpu": "x"}},
    ]  # fmt: skip
    documents = [{"host": "a", name: v} for name in [*found["properties"], "other"] for v in values]
    defaults = {name: p["default"] for name, p in found["properties"].items() if "default" in p}
    assert validator.is_valid({"host": "a", **defaults})
    for document in [{}, {"host": "a", **defaults}, *documents]:
        try:
            builds = bool(build(json.dumps(document)))
        except Invalid:
            builds = False
        assert validator.is_valid(document) == builds, document


def test_explain_and_schema_run_the_file(tmp_path):
    app = tmp_path / "app.py"
    app.write_text('import attrs\n@attrs.frozen\nclass Params:\n  size: int = 1\n  """How many."""')
    listed = CliRunner().invoke(explain, ["-f", str(app)]).output
    assert listed == "PARAMETERS:\n  size  <integer>  default: 1\n    How many.\n"
    printed = json.loads(CliRunner().invoke(schema, ["-f", str(app)]).output)
    size = {"type": "integer", "description": "How many.", "default": 1}
    assert printed["properties"] == {"size": size}
    for command in (explain, schema):
        assert CliRunner().invoke(command, ["pod", "-f", str(app)]).exit_code == 2
