"""The variables that choose a project's files. Where Compose is installed, it judges each case."""

import json
import shutil
import subprocess

import pytest
import yaml
from click.testing import CliRunner

from edgek.cli.manifests.render import render
from edgek.sources import objects, process
from edgek.sources.tree import Tree
from tests.support.objects.files import write

FILES = {
    "compose.yaml": "services: {base: {image: 'x${A:-}${B:-}'}}",
    "compose.override.yaml": "services: {over: {image: x}}",
    "prod.yaml": "services: {prod: {image: 'x${A:-}${B:-}'}, tool: {image: x, profiles: [t]}}",
    "sub/c.yaml": "services: {sub: {image: 'x${A:-}${B:-}'}}",
    "sub/.env": "A=sub\nB=sub",
    "one.env": "A=one\nCOMPOSE_FILE=prod.yaml",
    "two.env": "B=two",
}
BOTH = "COMPOSE_FILE=compose.yaml:prod.yaml"
# The text of .env, the environment, and the project's name with its images, or None for an error.
CASES = [
    ("A=a", {}, "p base=xa over=x"),
    (BOTH, {}, "p base=x prod=x"),
    (f"\ufeff{BOTH}\r\nA=a\r\n", {}, "p base=xa prod=xa"),
    (BOTH, {"COMPOSE_FILE": "prod.yaml"}, "p prod=x"),
    ('E=prod\nexport COMPOSE_FILE="./${E}.yaml"', {}, "p prod=x"),
    ("COMPOSE_FILE=prod.yaml;compose.yaml\nCOMPOSE_PATH_SEPARATOR=;", {}, "p base=x prod=x"),
    ("COMPOSE_FILE=sub/c.yaml:prod.yaml\nA=a", {}, "sub prod=xasub sub=xasub"),
    (f"{BOTH}\nCOMPOSE_PROFILES=t\nCOMPOSE_PROJECT_NAME=n", {}, "n base=x prod=x tool=x"),
    ("A=a", {"COMPOSE_ENV_FILES": "one.env,two.env"}, "p prod=xonetwo"),
    ("A=a\nCOMPOSE_ENV_FILES=one.env", {}, "p base=xa over=x"),
    (f"A=a\n{BOTH}", {"COMPOSE_DISABLE_ENV_FILE": "1"}, "p base=x over=x"),
    (f"A=a\n{BOTH}\nCOMPOSE_DISABLE_ENV_FILE=true", {}, "p base=x prod=x"),
    ("", {"COMPOSE_DISABLE_ENV_FILE": "yes"}, None),
    ("", {"COMPOSE_ENV_FILES": "missing.env"}, None),
    ("COMPOSE_FILE=", {}, None),
    ("COMPOSE_FILE=compose.yaml:missing.yaml", {}, None),
]


@pytest.fixture
def folder(tmp_path):
    write(tmp_path / "p", FILES)
    return tmp_path / "p"


def summary(docs):
    pods = [doc["spec"]["template"]["spec"] for doc in docs if doc["kind"] == "Deployment"]
    images = sorted(f"{c['name']}={c['image']}" for pod in pods for c in pod["containers"])
    return " ".join([docs[0]["metadata"]["name"], *images])


def rendered(path, variables=None):
    done = CliRunner().invoke(render, ["-f", str(path)], env=variables)
    if done.exit_code:
        assert "nothing was applied" in str(done.exception)
        return None
    return summary(list(yaml.safe_load_all(done.stdout)))


@pytest.mark.parametrize(("dotenv", "variables", "expected"), CASES)
def test_the_files_are_those_that_docker_chooses(folder, dotenv, variables, expected):
    write(folder, {".env": dotenv})
    assert rendered(folder, variables) == expected
    if program := shutil.which("docker-compose"):
        argv = [program, "config", "--format", "json"]
        env = {"DOCKER_HOST": f"unix://{folder}/none", **variables}
        done = subprocess.run(argv, cwd=folder, env=env, capture_output=True, check=False)
        assert bool(done.returncode) == (expected is None)
        if expected:
            config = json.loads(done.stdout)
            images = sorted(f"{name}={s['image']}" for name, s in config["services"].items())
            assert " ".join([config["name"], *images]) == expected


def test_a_project_needs_no_file_of_a_usual_name(folder):
    (folder / "compose.yaml").rename(folder / "base.yaml")
    write(folder, {".env": "COMPOSE_FILE=base.yaml:prod.yaml"})
    assert rendered(folder) == "p base=x prod=x"


@pytest.mark.parametrize("line", [BOTH, "COMPOSE_ENV_FILES=one.env", "COMPOSE_REMOVE_ORPHANS=1"])
def test_a_variable_that_is_not_followed_is_named(folder, line):
    write(folder, {".env": f"A=a\n{line}"})
    warnings = []
    found = objects.read(f"{folder}/compose.yaml", Tree(), warnings, objects.ComposeOptions())
    assert summary([it.value for it in found]) == "p base=xa"
    assert [(w.path, w.line) for w in warnings] == [(line.partition("=")[0], 2)]


def test_a_project_lists_the_files_that_were_read(folder, monkeypatch):
    monkeypatch.chdir(folder)
    write(folder, {".env": BOTH, "prod.yaml": "services: {base: {env_file: two.env}}"})
    project = objects.load([], Tree(), objects.ComposeOptions(), ".")
    assert project.inputs == (".env", "compose.yaml", "prod.yaml", "two.env")


async def test_the_agent_follows_it_only_within_the_tree(folder):
    write(folder, {".env": BOTH, "../outside.yaml": FILES["prod.yaml"]})
    built = await process.build(folder, name="git", bytes_max=1 << 20)
    assert summary([m.doc for m in built.manifests]) == "git base=x prod=x"
    variables = {"COMPOSE_FILE": "compose.yaml:../outside.yaml"}
    built = await process.build(folder, name="git", bytes_max=1 << 20, variables=variables)
    assert "leads out of the source's tree" in str(built.errors[0])
