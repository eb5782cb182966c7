"""Compose files become one project in the long forms, or errors with their places."""

import math

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from edgek.errors import Invalid
from edgek.projects.compose import names
from edgek.projects.compose.reading import keys
from tests.unit.projects.compose.loaded import TEXTS, VALUES, errors, project, web


def service(line, *args, **options):
    return project(web(line), *args, **options).doc["services"]["web"]


def test_compose_files_are_recognized():
    listing = ["docker-compose.yml", "compose.yml", "docker-compose.override.yml", "app.yaml"]
    assert names.files_in(listing) == ["compose.yml", "docker-compose.override.yml"]
    assert names.files_in(listing[2:]) == []
    assert names.is_compose_name("docker-compose.prod.yaml")
    assert not names.is_compose_name("composer.yaml")
    assert names.is_compose({"services": None})
    assert not any(map(names.is_compose, [{"kind": "X", "services": {}}, ["services"], None]))


def tcp(target, **more):
    return {"target": target, "protocol": "tcp", **more}


BIND = {"type": "bind", "bind": {"create_host_path": True}, "target": "/d"}
FORMS = {
    "ports: [22:22, 80, '0:81']": [tcp(22, published="22"), tcp(80), tcp(81)],
    "ports: ['[::1]:5-6:7-8']": [tcp(n + 2, published=str(n), host_ip="::1") for n in (5, 6)],
    "ports: ['127.0.0.1::53/UDP']": [{"target": 53, "protocol": "udp", "host_ip": "127.0.0.1"}],
    "ports: [8000-8010:80]": [tcp(80, published="8000-8010")],
    "ports: [{target: '80', published: 8}, 8:80]": [tcp(80, published="8")],
    "expose: [80, 53/udp]": ["80", "53/udp"],
    "volumes: [/d/]": [{"type": "volume", "target": "/d"}],
    "volumes: [./a/../b/:/d:ro]": [{**BIND, "source": "./b", "read_only": True}],
    "volumes: ['${PWD}/a:/d']": [{**BIND, "source": "./a"}],
    "volumes: [/a:/d, ~/b:/d]": [{**BIND, "source": "/home/me/b"}],
    "volumes: [{type: bind, source: a, target: /d}]": [
        {"type": "bind", "source": "./a", "target": "/d"}
    ],
    "devices: [/dev/a:r]": [{"source": "/dev/a", "target": "/dev/a", "permissions": "r"}],
    """command: a -v -v "b \\"c" 'd\\' '' e\\ f#""": ["a", "-v", "-v", 'b "c', "d\\", "", "e f#"],
    "command: a --b=$$(c d) &": ["a", "--b=$(c d)"],
    'command: a\\n "\\t\\d"': ["a\n", "\td"],
    "entrypoint: ''": [],
    "environment: [A=b=c, EMPTY=, HOME, UNSET]": {"A": "b=c", "EMPTY": "", "HOME": "/home/me"},
    "environment: {A: true, B: no, C: 022, D: 1.5}": {
        "A": "true",
        "B": "no",
        "C": "022",
        "D": "1.5",
    },
    "labels: [a, b=c]": {"a": "", "b": "c"},
    "extra_hosts: ['a:::1', a=10.0.0.1]": {"a": ["::1", "10.0.0.1"]},
    "ulimits: {nofile: 9, core: {soft: 0, hard: -1}}": {
        "nofile": {"soft": 9, "hard": 9},
        "core": {"soft": 0, "hard": -1},
    },
    "healthcheck: {test: a || b, interval: 1m1.5s}": {
        "test": ["CMD-SHELL", "a || b"],
        "interval": 61.5,
    },
    "shm_size: 1.5GB": 3 << 29,
    "dns: 10.0.0.1": ["10.0.0.1"],
    "init: ${UNSET:-yes}": True,
    "restart: no": "no",
    "networks:": {"default": {}},
}


@pytest.mark.parametrize("line", FORMS)
def test_short_forms_become_long(line):
    assert service(line, (), {"HOME": "/home/me"})[line.partition(":")[0]] == FORMS[line]


WRONG = {
    "ports: [70000]": "ports[0]: expected ports from 1 to 65535",
    "ports: [1-2:1-3]": "differ in length",
    "ports: [1-2000]": "network_mode: host",
    "ports: ['localhost:80:80']": "expected an IP address",
    "ports: [{published: 80}]": "expected the key target",
    "ports: 80:80": "expected a list",
    "volumes: [':/d']": "expected [SOURCE:]TARGET[:OPTIONS]",
    "volumes: [./a:d]": "expected an absolute path",
    "volumes: [./a:/d:readonly]": "unknown option 'readonly'",
    "volumes: [~/a:/d]": "the home folder is not known",
    "volumes: [data:/d]": "the volume 'data' is not defined",
    "secrets: [key]": "the secret 'key' is not defined",
    "networks: [back]": "the network 'back' is not defined",
    "depends_on: [db]": "the service 'db' is not defined",
    "links: [web:www]": "a circle: web -> web",
    "command: a && b": "sh -c",
    "command: a 'b": "ends inside '",
    "healthcheck: {test: [curl]}": "expected CMD or CMD-SHELL",
    "healthcheck: {interval: 30}": "expected a duration",
    "enviroment: {}": 'unknown key (did you mean "environment"?)',
    "x-EdgeK: {}": "unknown key",
    "image: redis": "written twice",
    "extends: base": "services.web.extends: shop/compose.yaml has no service 'base'",
    "label_file: labels": "is not supported",
    "env_file: a.env": "read shop/a.env: there is no such file",
    "env_file: ../a.env": "read a.env: it is outside the tree",
    "user: ${WHO:?name a user}": "the variable WHO needs a value (name a user)",
    "user: ${WHO/a/b}": "expected a variable after ${",
    "user: ${WHO:-a": "expected a variable after ${",
}


@pytest.mark.parametrize("line", WRONG)
def test_errors_have_their_line(line):
    found = errors(web(line))
    assert found.startswith("shop/compose.yaml:4:")
    assert WRONG[line] in found


def test_a_build_without_an_image_gets_dockers_name_and_is_never_pulled():
    built = project("name: shop\nservices: {web: {build: .}}")
    assert built.doc["services"]["web"].items() >= {("image", "shop-web"), ("pull_policy", "never")}
    assert "edgek compose build`" in built.warnings[0].hint
    loaded = project(web("build: .") + "    platform: linux/arm64\nx-mine: 1\n")
    assert [(w.line, w.message) for w in loaded.warnings] == [(n, "has no effect") for n in (4, 5)]
    assert loaded.doc["services"]["web"].keys() == {"image", "networks"}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("include: [a.yaml]", "include[0]: read shop/a.yaml: there is no such file"),
        (web("") + "name: 商店", "no letter from a to z"),
        ("", "no active service"),
        ("[]", "expected a mapping"),
        ("services: {web: }", "has no image"),
    ],
)
def test_a_project_needs_services(text, message):
    assert message in errors(text)


SUBSTITUTED = {
    "$A.${A}b$$A$ $1": "a.ab$A$ $1",
    "${E:-x}|${E-x}|${U-x}|${A:-x}": "x||x|a",
    "${E:+x}|${E+x}|${U+x}|${A:+x}": "|x||x",
    "${E?x}${A:?x}": "a",
    "${U:-${V:-$A}-{b}}${A:-${U:?}}": "a-{b}a",
    "$YAML": "$A\nimage: x",
}


@pytest.mark.parametrize("text", SUBSTITUTED)
def test_variables_are_substituted_once(text):
    loaded = project(web(f"user: '{text}'"), (), {"A": "a", "E": "", "YAML": "$A\nimage: x"})
    assert loaded.doc["services"]["web"]["user"] == SUBSTITUTED[text]
    assert not loaded.warnings


def test_each_place_is_warned_of_once():
    text = "services: {a: &a {image: a, ipc: x, platform: y}, b: *a}"
    assert [w.path.split(".")[-1] for w in project(text).warnings] == ["ipc", "platform"]


@pytest.mark.parametrize("line", ["environment: [A]", "command: a $A"])
def test_a_variable_must_be_text(line):
    assert "not UTF-8" in errors(web(line), (), {"A": "\udcff"})


def test_an_unset_variable_is_a_warning():
    (warning,) = project(web("user: a$WHO")).warnings
    assert (warning.line, warning.message) == (4, "the variable WHO is not set, so it is empty")


ENV = """\
# a comment
export A = one two # another
B='$A\\n' # a third
C="$A\\t\\"\\$A
more"
D: a#b
E=
SHELL
UNSET
F=$OWN
OWN=lost"""


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32"])
def test_an_env_file_in_another_encoding_is_refused(encoding):
    found = errors(web("env_file: a.env"), {"a.env": "A=1\n".encode(encoding)})
    assert "as in UTF-32 or in UTF-16 without a byte order mark" in found


@pytest.mark.parametrize(("written", "seconds"), [("1.1h", 3960), ("8.3m", 498), ("1d1ms", 86401)])
def test_a_duration_is_read_exactly(written, seconds):
    loaded = project(web(f"stop_grace_period: {written}"))
    assert math.ceil(loaded.doc["services"]["web"]["stop_grace_period"]) == seconds


@pytest.mark.parametrize(
    "data",
    [ENV, "\ufeff" + ENV.replace("\n", "\r\n"), ENV.replace("\n", "\r"), ENV.encode("utf-16")],
)
def test_env_files_are_read_as_by_docker(data):
    text = web("env_file: [a.env, {path: b.env, required: false}]\n    environment: [OWN=own]")
    loaded = project(text, {"a.env": data}, {"SHELL": "sh"})
    read = {"A": "one two", "B": "$A\\n", "C": 'one two\t"$A\nmore', "D": "a#b", "E": ""}
    read |= {"SHELL": "sh", "F": "own"}
    assert loaded.doc["services"]["web"]["environment"] == {**read, "OWN": "own"}
    assert loaded.doc["services"]["web"]["env_file"] == list(read)
    error = loaded.error("services.web.environment.D", "")
    assert (error.file, error.line) == ("shop/a.env", 6)


def test_a_raw_env_file_is_taken_as_it_is():
    found = service("env_file: [{path: a, format: raw}]", {"a": "# no\nA='$B' # c\n"})
    assert found["environment"] == {"A": "'$B' # c"}


@pytest.mark.parametrize("line", ["A='hunter2", "A B=hunter2", "A=${hunter2", "hunter2!"])
def test_an_error_in_an_env_file_shows_no_value(line):
    found = errors(web(""), {".env": f"\n{line}\n"})
    assert found.startswith("shop/.env:2:1: ")
    assert "hunter2" not in found


def test_the_environment_wins_over_env_files_which_replace_the_default():
    files = {".env": "A=file\nB=$A", "other": "A=other"}
    assert service("user: $A-$B", files, {"A": "shell"})["user"] == "shell-shell"
    assert service("user: $A-$B", files, env_files=["shop/other"])["user"] == "other-"
    assert service("user: a", {".env/pyvenv.cfg": ""})["user"] == "a"
    assert "no such file" in errors(web(""), env_files=["shop/other"])


def test_the_name_has_four_sources():
    named, variable = web("user: $COMPOSE_PROJECT_NAME") + "name: ${N:-b}", "COMPOSE_PROJECT_NAME"
    assert project(web("")).name == "shop"
    assert project(web(""), default_name="_My Shop.2").name == "myshop2"
    assert project(named).doc["services"]["web"]["user"] == "b"
    assert project(named, {".env": f"{variable}=c"}).name == "c"
    assert project(named, (), {variable: "c"}, name="d").name == "d"


def test_an_override_file_is_merged_and_keeps_its_places():
    base = """\
x-base: &base {image: a, command: [a, b], environment: [A=1, B=1], ports: [80], user: me}
services:
  web: {<<: *base, volumes: [/a:/d], cap_add: [X], dns: [10.0.0.1]}
  other: *base
  gone: *base
"""
    override = """\
services:
  gone: !reset
  web:
    command: c
    environment: {B: 2}
    ports: [81, 80]
    volumes: [/b:/d]
    cap_add: !override [Z]
    dns: !override 10.0.0.2
    user: !reset null
"""
    loaded = project(base, {"compose.override.yaml": override})
    assert loaded.doc["services"].keys() == {"web", "other"}
    assert loaded.doc["services"]["web"] == {
        "image": "a",
        "command": ["c"],
        "environment": {"A": "1", "B": "2"},
        "ports": [tcp(80), tcp(81)],
        "volumes": [{**BIND, "source": "/b"}],
        "cap_add": ["Z"],
        "dns": ["10.0.0.2"],
        "networks": {"default": {}},
    }
    assert loaded.doc["services"]["other"]["environment"] == {"A": "1", "B": "1"}
    places = [loaded.error(f"services.web.environment.{name}", "") for name in "AB"]
    assert [(e.file[5:], e.line) for e in places] == [
        ("compose.yaml", 1),
        ("compose.override.yaml", 5),
    ]


def test_inactive_services_ask_for_nothing():
    text = """\
services:
  web: {image: a, depends_on: {debug: {required: false}}}
  debug: {image: a, profiles: [debug], volumes: [logs:/logs]}
  dev: {build: ., profiles: [dev], env_file: missing, secrets: [key]}
volumes: {logs: {external: {name: old}}}
secrets: {key: {file: missing}}
"""
    plain = project(text).doc
    assert plain["services"] == {
        "web": {"image": "a", "networks": {"default": {}}, "depends_on": {}}
    }
    assert plain["volumes"] == plain["secrets"] == {}
    chosen = project(text, {".env": "COMPOSE_PROFILES=x,debug"}).doc
    assert chosen == project(text, profiles=["debug"]).doc
    assert chosen["services"]["web"]["depends_on"].keys() == {"debug"}
    assert chosen["volumes"] == {"logs": {"external": True, "name": "old"}}
    assert "services.dev.env_file" in errors(text, profiles=["*"])
    assert "is not active" in errors(text.replace("false", "true"))


def test_secrets_and_configs_come_with_their_bytes():
    text = web("secrets: [a, {source: b, target: c, mode: 0440}]\n    configs: [d]")
    text += "secrets: {a: {file: ./a}, b: {environment: B}}\nconfigs: {d: {content: $B$$}}"
    doc = project(text, {"a": b"\xff"}, {"B": "b"}).doc
    assert [each["data"] for each in (doc["secrets"] | doc["configs"]).values()] == [
        b"\xff",
        b"b",
        b"b$",
    ]
    assert doc["services"]["web"]["secrets"] == [
        {"source": "a", "target": "/run/secrets/a"},
        {"source": "b", "target": "/run/secrets/c", "mode": 0o440},
    ]
    assert doc["services"]["web"]["configs"] == [{"source": "d", "target": "/d"}]
    assert "the variable B is not set" in errors(text, {"a": ""})


def test_a_small_file_cannot_expand_without_limit():
    assert "expands to more than" in errors(web(""), {".env": "A=a\n" + "A=$A$A\n" * 64})
    assert "expected a variable" in errors(web("user: " + "${A:-" * 500 + "}" * 500))


SERVICE_KEYS = sorted(keys.PROJECT["services"]["*"])


@given(st.sampled_from(SERVICE_KEYS), VALUES, VALUES, TEXTS)
def test_any_value_loads_or_is_refused_with_a_place(key, first, second, env):
    base, override = (
        yaml.safe_dump({"services": {"web": {"image": "a", key: each}}}) for each in (first, second)
    )
    try:
        loaded = project(base, {"compose.override.yaml": override, ".env": f"A={env}"})
        problems = loaded.warnings
    except Invalid as invalid:
        problems = invalid.errors
        assert problems
    assert all(each.file.startswith("shop/") and each.line for each in problems)


@given(TEXTS)
def test_doubled_dollars_keep_any_text(text):
    written = yaml.safe_dump({"services": {"web": {"image": "a", "user": text.replace("$", "$$")}}})
    assert project(written).doc["services"]["web"]["user"] == text
