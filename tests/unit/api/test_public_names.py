"""Programs written against the last release keep their names, verbs, flags, settings and files."""

import importlib
import inspect
import json
import subprocess
import sys
import tomllib
from pathlib import Path

import click
import pytest

from edgek.agent.configload import load
from edgek.api import manifest
from edgek.cli.root import edgek
from tests.support import release

API = """affinity apps autoscalers claimspec cluster codec container core duration grant ingress
         manifest meta networkpolicy pod policies priority quantity registry selectors sensors
         volume"""
MODULES = ["edgek.errors", "edgek.manifests"]
MODULES += [f"edgek.api.{name}" for name in API.split()]
# The changelog names what replaces each of these verbs.
REMOVED = ("edgek volume restore", "edgek volume promote", "edgek image list")

pytestmark = [
    pytest.mark.skipif(not release.is_available(), reason="needs the releases in git"),
]


def describe(value):
    """The parameters of a callable, the members and bases of a class, or a constant's value."""
    if isinstance(value, str | int):
        return {"value": value}
    if not (inspect.isclass(value) or inspect.isfunction(value)):
        return {}
    value = getattr(value, "_api_class", value)  # It has the fields of a class in edgek.manifests.
    found = {}
    if inspect.isfunction(getattr(value, "__init__", None)) or inspect.isfunction(value):
        parameters = inspect.signature(value).parameters.values()
        found["parameters"] = [[p.name, p.kind.name, p.default is p.empty] for p in parameters]
    if inspect.isclass(value) and value.__module__.startswith("edgek"):
        found["bases"] = [base.__name__ for base in value.__mro__]
        found["members"] = {n: describe(getattr(value, n)) for n in vars(value) if n[0] != "_"}
    return found


def spellings(command, words="edgek"):
    """Every verb, and every flag of it. A flag that takes a value ends in "="."""
    yield words
    for option in command.params:
        if isinstance(option, click.Option):
            value = "" if option.is_flag or option.count else "="
            yield from (f"{words} {flag}{value}" for flag in option.opts + option.secondary_opts)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from spellings(command.get_command(context, name), f"{words} {name}")


# Runs in the released tree. A module's public names are its `__all__`, or those that it defines.
# Its type variables are only part of its own signatures.
DESCRIBE_RELEASE = f"""
import ast, click, importlib, inspect, json, sys, typing
from edgek.cli.root import edgek
from edgek.agent.configload import FIELDS, load
{inspect.getsource(describe)}
{inspect.getsource(spellings)}
found = {{}}
TYPE_VARIABLES = typing.TypeVar | typing.ParamSpec
for module in map(importlib.import_module, sys.argv[1:]):
    nodes = ast.parse(inspect.getsource(module)).body
    targets = (t for n in nodes for t in getattr(n, "targets", [getattr(n, "target", n)]))
    parts = (part for t in targets for part in getattr(t, "elts", [t]))
    names = (getattr(part, "name", None) or getattr(part, "id", "_") for part in parts)
    names = getattr(module, "__all__", names)
    public = {{n: getattr(module, n) for n in names if n[0] != "_"}}
    found[module.__name__] = {{
        n: describe(value) for n, value in public.items() if not isinstance(value, TYPE_VARIABLES)
    }}
config = load({{}}, {{}})
settings = {{name: getattr(config, name) for name in FIELDS}}
told = dict(file=module.__file__, names=found, cli=list(spellings(edgek)), settings=settings)
print(json.dumps(told, default=lambda value: getattr(value, "value", None) or str(value)))
"""


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    folder = tmp_path_factory.mktemp("release")
    release.export(release.LAST, folder)
    command = [sys.executable, "-c", DESCRIBE_RELEASE, *MODULES]
    found = json.loads(subprocess.check_output(command, cwd=folder))
    assert Path(found["file"]).is_relative_to(folder)
    return found


def check(name, old, value):
    new = describe(value)
    assert new.get("value") == old.get("value"), name
    assert set(old.get("bases", ())) <= set(new.get("bases", ())), name
    before, after = old.get("parameters", []), new.get("parameters", [])
    positional = [p[:2] for p in before if p[1] != "KEYWORD_ONLY"]
    assert [p[:2] for p in after[: len(positional)]] == positional, name
    assert {p[0] for p in before} <= {p[0] for p in after}, name
    assert {p[0] for p in after if p[2]} <= {p[0] for p in before if p[2]}, f"{name} requires more"
    for member, inner in old.get("members", {}).items():
        check(f"{name}.{member}", inner, getattr(value, member))


def test_the_public_names_of_a_release_still_work(released):
    for module, names in released["names"].items():
        assert names
        for name, old in names.items():
            check(f"{module}.{name}", old, getattr(importlib.import_module(module), name))


def test_every_released_verb_and_flag_is_still_there(released):
    assert "edgek rollout undo --to-revision=" in released["cli"]
    kept = {words for words in released["cli"] if words.partition(" -")[0] not in REMOVED}
    assert kept - set(spellings(edgek)) == set()


def test_every_released_setting_is_read_from_a_file(released, tmp_path):
    settings, file = released["settings"], tmp_path / "agent.toml"
    lines = [f"{name} = {json.dumps(value)}\n" for name, value in settings.items() if value]
    file.write_text("".join(lines))
    config = load({}, {}, file)
    assert [name for name in settings if not hasattr(config, name)] == []


def test_the_entry_points_and_the_sample_manifests_of_a_release_are_kept(tmp_path):
    paths = "pyproject.toml", "fixtures/apps", "fixtures/manifests/good"
    release.export(release.LAST, tmp_path, *paths)
    old, new = (
        tomllib.loads((top / "pyproject.toml").read_text()) for top in (tmp_path, release.ROOT)
    )
    assert old["project"]["scripts"].items() <= new["project"]["scripts"].items()
    files = [*tmp_path.glob("fixtures/apps/*.yaml"), *tmp_path.glob("fixtures/manifests/good/*")]
    assert len(files) > 10
    for file in files:
        assert manifest.load(file.read_bytes(), file.name)
