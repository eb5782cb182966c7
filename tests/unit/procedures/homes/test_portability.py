"""A project that moves finds each service on its data, or the move is refused.

The files are real, and are loaded as `edgek compose up` loads them, before and after the move.
"""

import json
import os
import random
import tracemalloc
from collections import ChainMap, Counter
from pathlib import Path
from types import SimpleNamespace

import pytest

from edgek.api.stored import project_record
from edgek.cli import naming
from edgek.cli.compose.context import ComposeContext
from edgek.client.failure import Failure
from edgek.procedures.backups import homes
from edgek.procedures.homes import portability
from edgek.procedures.move import renaming
from edgek.projects.compose import home_files, own_files
from edgek.projects.compose.reading import loading
from edgek.projects.compose.reading.values import Report
from edgek.projects.compose.reading.variables import read_env
from edgek.sources.tree import Tree

SEEDS = range(150)


def spellings(data: Path, base: Path, folder: Path, home: Path):
    """Return the ways to write `data` in a file of `base`: (text, line of .env, shell's values)."""
    relative = f"./{os.path.relpath(data, base)}"
    in_home = data.relative_to(home)
    return [
        *[(relative, "", {})] * 4,
        (str(data), "", {}),
        (f"~/{in_home}", "", {}),
        (f"$HOME/{in_home}", "", {}),
        (f"{home.parent}/${{USER}}/{in_home}", "", {}),
        (f"{home.parent}/link/{in_home}", "", {}),
        (f"${{PWD}}/{os.path.relpath(data, folder)}", "", {}),
        (f"${{PWD}}/../{os.path.relpath(data, folder.parent)}", "", {}),
        (f"${{APPS}}/{in_home}", f"APPS={home}", {}),
        (f"${{APPS}}/{in_home}", "", {"APPS": str(home)}),
        ("${X}", f"export X={relative}", {}),
        ("${X}", f"Y='{relative}'\nX=${{Y}} # remark", {}),
        (f"${{X:-{relative}}}", "", {}),
    ]


def write_project(rng, folder: Path, home: Path):
    """Write a project that mounts one folder at /data. Return that and the shell's variables."""
    data = rng.choice([folder, folder, folder.parent, home]) / rng.choice(["data", "a#b", "c d"])
    place = rng.choice(["main", "override", "extends", "include", "anchor", "profile"])
    form = rng.choice(["short", "long", "device"])
    is_below = place in ("extends", "include") and (place, form) != ("extends", "device")
    text, line, shell = rng.choice(
        spellings(data, folder / "sub" if is_below else folder, folder, home)
    )
    mount = {
        "short": f"{text}:/data",
        "long": {"type": "bind", "source": text, "target": "/data"},
        "device": "named:/data",
    }[form]
    options = {"type": "none", "o": "bind", "device": text}
    top = {"volumes": {"named": {"driver_opts": options}}} if form == "device" else {}
    app = {"image": "app", "volumes": [mount]}
    whole = {"services": {"app": app}, **top}
    extending = {"extends": {"file": "sub/base.yaml", "service": "app"}}
    files = {
        "main": {"compose.yaml": whole},
        "override": {
            "compose.yaml": {"services": {"app": {"image": "app", "volumes": ["./old:/data"]}}},
            "compose.override.yaml": whole,
        },
        "extends": {
            "compose.yaml": {"services": {"app": extending}, **top},
            "sub/base.yaml": {"services": {"app": app}},
        },
        "include": {"compose.yaml": {"include": ["sub/part.yaml"]}, "sub/part.yaml": whole},
        "anchor": {
            "compose.yaml": f"x-app: &app {json.dumps(app)}\nservices: {{app: {{<<: *app}}}}\n"
            f"volumes: {json.dumps(top.get('volumes', {}))}"
        },
        "profile": {
            "compose.yaml": {
                "services": {"app": {**app, "profiles": ["rare"]}, "web": {"image": "web"}},
                **top,
            }
        },
    }[place]
    (folder / "sub").mkdir(parents=True)
    for name, doc in {**files, ".env": line}.items():
        content = doc if isinstance(doc, str) else json.dumps(doc, indent=1)
        (folder / name).write_text(content, rng.choice(["utf-8", "utf-8-sig", "utf-16"]))
    return data, {"HOME": str(home), "USER": home.name, **shell}


def load(folder, shell=None, **options):
    files = [str(file) for file in sorted(folder.glob("compose*.yaml"), reverse=True)]
    variables = {**(shell or {}), "PWD": str(folder)}
    return loading.load(files, Tree(), variables, folder=str(folder), **options)


def record_of(folder, shell=None):
    return own_files.collect(load(folder, shell), Tree())


def mounted(folder, shell):
    project = load(folder, shell, profiles=["rare"])
    [mount] = project.doc["services"]["app"]["volumes"]
    named = project.doc["volumes"].get(mount["source"])
    source = named["driver_opts"]["device"] if named else mount["source"]
    return project.name, Path(project.path(source)).resolve()


def test_each_service_finds_its_data_or_the_move_is_refused(tmp_path):
    outcomes = Counter()
    for seed in SEEDS:
        rng = random.Random(seed)
        home = tmp_path / str(seed) / "pi"
        old = home / "apps" / rng.choice(["wiki", "wiki#2"])
        new = home / rng.choice(["apps/notes", "ssd/wiki", "wiki", "apps/more/wiki"])
        data, shell = write_project(rng, old, home)
        (home.parent / "link").symlink_to(home)
        name, before = mounted(old, shell)
        if "~" in before.parts:  # A device's `~` is an ordinary name.
            data = before
        assert before == data, seed
        record = record_of(old, shell)

        is_refused = bool(list(portability.obstacles(record, {str(old): str(new)})))
        for file, content in home_files.at(record, str(new)).files.items():
            (new / file).parent.mkdir(parents=True, exist_ok=True)
            (new / file).write_bytes(content)

        expected = new / data.relative_to(old) if data.is_relative_to(old) else data
        after = mounted(new, {"HOME": shell["HOME"], "USER": shell["USER"]})
        assert after[0] == name, seed
        assert is_refused == (after[1] != expected), seed
        outcomes[is_refused] += 1
    assert min(outcomes[True], outcomes[False]) > len(SEEDS) / 5


def project_with(folder, source, more=""):
    folder.mkdir(parents=True, exist_ok=True)
    text = f"services:\n  app:\n    image: app\n    volumes: ['{source}:/data']\n{more}"
    (folder / "compose.yaml").write_text(text)
    return folder


def test_the_refusal_names_the_line_and_the_path_to_write(tmp_path):
    folder = project_with(tmp_path / "wiki", "../my media")
    with pytest.raises(Failure, match=r"line 4 of compose\.yaml would then mean /ssd/my m") as it:
        renaming.require_portable(record_of(folder), "/ssd/wiki")
    assert f"write it as {tmp_path}/my media," in it.value.hint

    project_with(folder, f"{folder}/data")
    with pytest.raises(Failure, match="names the old path") as it:
        renaming.require_portable(record_of(folder), "/ssd/wiki")
    assert "write it as ./data," in it.value.hint


def test_a_secret_s_file_counts_as_a_mount(tmp_path):
    (tmp_path / "key").write_text("sesame")
    more = "    secrets: [key]\nsecrets: {key: {file: ../key}}"
    with pytest.raises(Failure, match="would then mean /ssd/key"):
        renaming.require_portable(record_of(project_with(tmp_path / "a", "./d", more)), "/ssd/a")


def test_a_restore_into_another_folder_warns_of_each_such_mount(tmp_path):
    record = record_of(project_with(tmp_path / "wiki", f"{tmp_path}/wiki/data"))
    backup = SimpleNamespace(objects=[project_record.document(record)])
    [warning] = homes.move_warnings(backup, {str(tmp_path): "/ssd"})
    assert "names the old path" in warning
    assert warning.endswith("Before you next apply wiki, write it as ./data.")
    assert not homes.move_warnings(backup, {str(tmp_path): "/ssd"}, "other")
    assert not homes.move_warnings(backup, {})


def test_a_folder_beside_the_project_may_have_followed_it(tmp_path):
    record = record_of(project_with(tmp_path / "wiki", "../media"))
    moves = {record.folder: "/ssd/wiki"}
    assert not list(portability.obstacles(record, moves, "/ssd/media".__eq__))
    assert not list(portability.obstacles(record, {str(tmp_path): "/ssd"}))


@pytest.mark.parametrize(
    ("source", "more", "why"),
    [
        ("${UNSET}/data", "", "line 4 of compose.yaml: the variable UNSET is not set"),
        ("./data", "include: [../other.yaml]", "other.yaml: .* outside the project's folder"),
    ],
)
def test_mounts_that_cannot_be_known_are_refused(tmp_path, source, more, why):
    (tmp_path / "other.yaml").write_text("services: {other: {image: other}}")
    record = record_of(project_with(tmp_path / "wiki", source, more))
    with pytest.raises(Failure, match=f"cannot be known: .*{why}"):
        renaming.require_portable(record, "/ssd/wiki")


def test_an_env_file_that_links_out_of_the_folder_is_not_taken_for_an_empty_one(tmp_path):
    folder = project_with(tmp_path / "wiki", "${DATA:-./data}")
    (tmp_path / "all.env").write_text(f"DATA={folder}/data")
    (folder / ".env").symlink_to("../all.env")
    with pytest.raises(Failure, match=r"line 4 of compose\.yaml: the variable DATA may come from"):
        renaming.require_portable(record_of(folder), "/ssd/wiki")


@pytest.mark.parametrize("is_link", [True, False])
@pytest.mark.parametrize(
    ("source", "why"),
    [
        ("./data", ""),
        ("${PWD}/data", ""),
        ("../data", "would then mean /ssd/data"),
        ("${DIR}/../data", "the variable DIR may come from an env file that is not recorded"),
    ],
)
def test_an_env_file_outside_the_folder_matters_only_to_mounts_that_use_it(
    tmp_path, is_link, source, why
):
    more = """\
  db:
    image: ${IMAGE}
    ports: ['${PORT}:80']
    environment: {PASSWORD: '${PASSWORD:?}'}
    volumes:
      - ./db:${DIR}:${MODE:-rw}
      - {type: volume, source: nas, target: /nas, read_only: '${RO:-no}'}
volumes: {nas: {driver_opts: {type: cifs, o: 'password=${PASSWORD}', device: //nas/a}}}
"""
    folder, env = project_with(tmp_path / "wiki", source, more), tmp_path / "all.env"
    env.write_text("IMAGE=db\nPORT=80\nPASSWORD=x\nDIR=/var/db")
    if is_link:
        (folder / ".env").symlink_to(env)
    record = own_files.collect(load(folder, env_files=[] if is_link else [str(env)]), Tree())
    problems = [it.problem for it in portability.obstacles(record, {record.folder: "/ssd/wiki"})]
    assert [why in problem for problem in problems] == ([True] if why else []), problems


@pytest.mark.parametrize("mount", ["'${NO}/a:/a'", "{type: bind, source: $NO, target: /a}", "v:/a"])
def test_an_unset_variable_of_an_inactive_profile_hides_no_other_mount(tmp_path, mount):
    more = f"  rare: {{image: a, profiles: [rare], volumes: [{mount}, './b:/b']}}\n"
    more += "volumes: {v: {driver_opts: {o: bind, type: none, device: $NO/v}}}"
    folder = project_with(tmp_path / "wiki", "./data", more)
    assert renaming.require_portable(record_of(folder), "/ssd/wiki") == []

    project_with(folder, "./data", more.replace("./b", "../b"))
    with pytest.raises(Failure, match="would then mean /ssd/b"):
        renaming.require_portable(record_of(folder), "/ssd/wiki")


def test_an_env_file_in_utf_16_names_the_project(tmp_path, monkeypatch):
    monkeypatch.chdir(project_with(tmp_path / "wiki", "./data"))
    Path(".env").write_text("COMPOSE_PROJECT_NAME=notes\r\n", "utf-16")
    assert ComposeContext({}).name == "notes"
    assert naming.of_folder(Path.cwd(), []) == "notes"


@pytest.mark.parametrize("start", ['A="', "A='"])
@pytest.mark.parametrize("filling", ["xx", r"\x"])
def test_a_large_env_file_with_an_open_quote_is_refused_in_little_memory(start, filling):
    text, report = start + filling * (1 << 19), Report()
    tracemalloc.start()
    read_env(text, ".env", ChainMap(), report)
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert "close each quote" in report.errors[0].hint
    assert peak < 4 * len(text)
