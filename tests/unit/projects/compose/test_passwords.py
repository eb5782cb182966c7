"""No password of an env file is in an object that the role `view` can read."""

import json

import pytest

from edgek.errors import Invalid
from edgek.host.mounts.variables.expansion import expand
from edgek.sources import process
from tests.support.objects.compose import web
from tests.support.objects.files import write

WORD = "hunter2"
ENV = f"""
DB_PASSWORD={WORD}
DATABASE_URL=postgres://app:{WORD}@db/app
OPTIONS=-a ${{DB_PASSWORD}}
KEYCLOAK_VERSION=26
AUTH_HOST=login.example.com
TLS_PRIVATE_KEY=/keys/site
"""
FILES = {".env": ENV.encode(), "conf/a.txt": WORD.encode(), "vars": f"A={WORD}".encode()}
VARIABLES = "DB_PASSWORD", "DATABASE_URL", "OPTIONS"


def readable(docs):
    return json.dumps([doc for doc in docs if doc["kind"] != "Secret"])


@pytest.mark.parametrize("variable", VARIABLES)
@pytest.mark.parametrize(
    ("keys", "rest"),
    [
        ("healthcheck: {test: [CMD, ping, '$NAME'], start_period: 1m}", ""),
        ("healthcheck: {test: 'ping $NAME'}", ""),
        ("command: 'run $NAME'", ""),
        ("entrypoint: [run, '$NAME']", ""),
        ("environment: {A: '$NAME'}", ""),
        ("environment: [NAME]", ""),
        ("post_start: [{command: [run, '$NAME'], environment: {A: '$NAME'}}]", ""),
        ("configs: [c]", "configs: {c: {content: 'word = $NAME'}}"),
        ("configs: [c]", "configs: {c: {environment: NAME}}"),
    ],
)
def test_a_password_goes_into_a_secret(variable, keys, rest):
    result = web(keys.replace("NAME", variable), rest.replace("NAME", variable), files=FILES)
    assert WORD not in readable(result.docs.values())
    assert WORD in json.dumps(result.docs)
    assert not result.warnings


@pytest.mark.parametrize(
    ("keys", "rest"),
    [
        ("env_file: vars, volumes: ['./vars:/vars:ro']", ""),
        ("env_file: vars, configs: [c]", "configs: {c: {file: vars}}"),
        ("secrets: [s], volumes: ['./conf:/conf:ro']", "secrets: {s: {file: conf/a.txt}}"),
    ],
)
def test_a_copy_of_an_env_file_or_a_secret_is_a_secret(keys, rest):
    assert WORD not in readable(web(keys, rest, files=FILES, host_dir=None).docs.values())


def test_a_config_with_a_password_does_not_get_the_secret_of_its_name():
    rest = "configs: {c: {content: 'is $DB_PASSWORD'}}\nsecrets: {c: {file: vars}}"
    result = web("configs: [c], secrets: [c]", rest, files=FILES)
    source, key = result.mounts()["/c"]
    secret = result.docs[f"Secret/{source['secret']['secretName']}"]
    assert secret["stringData"][key] == f"is {WORD}"


def test_a_check_without_a_shell_gets_its_words_from_the_secret():
    result = web("healthcheck: {test: [CMD, ping, '$$(A)', '$DB_PASSWORD']}", files=FILES)
    variables = result.docs["Secret/web-env"]["stringData"]
    command = result.container()["readinessProbe"]["exec"]["command"]
    assert [expand(word, variables) for word in command] == ["ping", "$(A)", WORD]
    assert result.notes()["edgek.dev/probe-variables"] == "web"


@pytest.mark.parametrize("variable", VARIABLES)
@pytest.mark.parametrize(
    "keys",
    [
        "labels: {traefik.http.middlewares.m.headers.customrequestheaders.A: 'Bearer $NAME'}",
        "deploy: {labels: ['traefik.http.middlewares.m.redirectregex.replacement=$NAME']}",
        "working_dir: '/$NAME'",
        "pre_stop: [{command: a, working_dir: '/$NAME'}]",
        "x-edgek: {nodeSelector: {a: '$NAME'}}",
        "ports: ['$NAME']",
        "cpus: '$NAME'",
    ],
)
def test_anywhere_else_it_is_refused_without_being_shown(variable, keys):
    with pytest.raises(Invalid) as raised:
        web(keys.replace("NAME", variable), files=FILES)
    said = "\n".join(map(str, raised.value.errors))
    assert f"${{{variable}}}" in said
    assert "compose.yaml:3:" in said
    assert WORD not in said


@pytest.mark.parametrize(
    "keys",
    [
        "hostname: 'v$KEYCLOAK_VERSION', expose: [80], x-edgek: {host: '$AUTH_HOST'}",
        "working_dir: '$TLS_PRIVATE_KEY'",
        "labels: {homepage.widget.key: '$DB_PASSWORD'}, annotations: {a: '$DB_PASSWORD'}",
        "hostname: '${DB_PASSWORD:+locked}'",
    ],
)
def test_what_is_no_password_or_is_not_stored_is_accepted(keys):
    assert WORD not in json.dumps(web(keys, files=FILES).docs)


@pytest.mark.real_clock
async def test_every_variable_from_the_secret_of_a_gitsource_is_hidden(tmp_path):
    service = "{image: a, command: [run, '$HOOK'], environment: {A: '$HOOK', HOOK: }}"
    write(tmp_path, {"compose.yaml": f"services: {{web: {service}}}"})
    built = await process.build(tmp_path, name="x", bytes_max=1 << 20, variables={"HOOK": WORD})
    assert built.manifests
    assert WORD not in readable(manifest.doc for manifest in built.manifests)
