"""Builds /opt/edgek/venv, the copy of edgek that the services run.

The services must not depend on where `edgek install` was started from: a checkout, a temporary
virtual environment or the one file. So the running edgek is copied with its dependencies, which
needs no network. If the copy does not work with the system's Python (it was made for another
version), pip fetches the dependencies instead. The one file brings a whole environment with its own
Python, which is taken as it is. The new environment is built and tried beside the old one, and then
takes its place by a rename. The old one stays until the new agent has proved itself, so that it can
be put back.
"""

from __future__ import annotations

import hashlib
import re
import shutil
import sys
import sysconfig
import tomllib
from collections.abc import Callable
from importlib import metadata
from pathlib import Path

from edgek import LOCATION, __version__
from edgek.host.install import sample
from edgek.host.install.record import InstallRecord, remove
from edgek.host.install.system import PREFIX, PREVIOUS_VENV, STAMP, VENV, InstallError, run
from edgek.util import atomic

PACKAGE = Path(LOCATION, "edgek")
CONTENTS = "share/contents.txt"  # Only the one file's environment has this list.
_FRESH = PREFIX / "venv.new"

# After an upgrade of the system's Python, the environment's packages are no longer found. The
# verbs that deal with this are pure Python, so they can still be loaded from the old directory.
_EDGEK = """#!{venv}/bin/python
import sys

try:
    from edgek.cli.main import main
except ModuleNotFoundError:
    if sys.argv[1:2] not in (["install"], ["uninstall"], ["doctor"]):
        print("edgek: Python was upgraded after edgek was installed.", file=sys.stderr)
        print("  To repair the installation, run: sudo edgek install", file=sys.stderr)
        sys.exit(78)
    import glob

    sys.path += glob.glob("{venv}/lib/python3*/site-packages")
    from edgek.cli.main import main

sys.exit(main())
"""
# Without the site module, this long-lived process is half a megabyte smaller.
_ZYGOTE = """#!{venv}/bin/python -IS
import sys

sys.path.insert(0, "{site}")
from edgek.host.runtime.exec.zygote import main

main()
"""


def is_ours(record: InstallRecord) -> bool:
    return (record.at(VENV) / STAMP).is_file()


def ensure(record: InstallRecord, before_switch: Callable[[], None] = lambda: None) -> bool:
    """Install or replace the environment unless it is up to date. Return whether it changed.

    `before_switch` is called in either case, once nothing but the switch is left to do."""
    target = record.at(VENV)
    if target.exists() and not is_ours(record):
        raise InstallError(
            f"{target} exists, and edgek did not install it. Move it elsewhere and run this "
            f"command again."
        )
    whole = Path(sys.prefix) if Path(sys.prefix, CONTENTS).is_file() else None
    python, version = (whole, sysconfig.get_python_version()) if whole else _interpreter()
    site = Path("lib") / f"python{version}" / "site-packages"
    stamp = (whole / STAMP).read_text() if whole else _stamp(python)
    if is_ours(record) and (target / site / "edgek").is_dir():
        running_from_it = PACKAGE.resolve().is_relative_to(target.resolve())
        if running_from_it or (target / STAMP).read_text() == stamp:
            record.own(VENV)
            before_switch()
            return False
    for path in (VENV, _FRESH, PREVIOUS_VENV):
        record.own(path)
    fresh = record.at(_FRESH)
    if target.exists() and not record.restart_needed:  # or else only the old one has worked
        forget_previous(record)
    try:
        if whole:
            _take(whole, fresh)
        else:
            _build(python, fresh, site)
        (fresh / STAMP).write_text(stamp)
        run("sync", "--file-system", fresh)
        before_switch()
        go_forward(record)
    finally:
        remove(fresh)
    return True


def has_previous(record: InstallRecord) -> bool:
    return (record.at(PREVIOUS_VENV) / STAMP).is_file()


def go_forward(record: InstallRecord) -> None:
    """Install the environment that was built, or that `go_back` has put aside."""
    target, old = record.at(VENV), record.at(PREVIOUS_VENV)
    record.need_restart()
    if target.exists():
        aside = old / "never-ran" if has_previous(record) else old
        remove(aside)
        target.rename(aside)
    record.at(_FRESH).rename(target)
    atomic.sync_directory(target.parent)  # The record may be on another file system.
    remove(old / "never-ran")


def go_back(record: InstallRecord) -> None:
    record.need_restart()
    remove(record.at(_FRESH))
    record.at(VENV).rename(record.at(_FRESH))
    record.at(PREVIOUS_VENV).rename(record.at(VENV))
    atomic.sync_directory(record.at(PREFIX))


def forget_previous(record: InstallRecord) -> None:
    """Remove all but the installed environment, which accepts its agent (`acceptance.py`).

    The stamp goes first, in case this is cut short."""
    (record.at(PREVIOUS_VENV) / STAMP).unlink(missing_ok=True)
    remove(record.at(PREVIOUS_VENV))
    remove(record.at(_FRESH))


def _interpreter() -> tuple[Path, str]:
    """Return a Python like the running one that the agent's user can run, and its version. The
    system's is preferred: the running one may lie in somebody's home directory."""
    name = "python{}.{}".format(*sys.version_info)
    folders = (Path("/usr/bin"), Path("/usr/local/bin"), Path(sys.base_prefix, "bin"))
    ask = "import sys; print('%d.%d' % sys.version_info[:2])"
    for python in (folder / name for folder in folders):
        try:
            answer = run(python, "-I", "-c", ask, check=False, user=65534, group=65534, cwd="/")
        except PermissionError:  # We are not root (--root), or others cannot run it.
            if not python.is_relative_to("/usr"):
                continue
            answer = run(python, "-I", "-c", ask, check=False)
        except FileNotFoundError:
            continue
        if answer.returncode == 0:
            return python, answer.stdout.strip()
    raise InstallError(
        f"There is no {name} that every user can run. Install one outside the home directories, "
        "or install edgek's single file, which brings its own."
    )


def _take(whole: Path, fresh: Path) -> None:
    """Copy the one file's environment, or link its files if it was unpacked only for this."""
    remove(fresh)
    link = ["--link"] if whole.name.startswith(".edgek-unpacked.") else []
    run("cp", "-RP", "--preserve=mode,timestamps", *link, whole, fresh)
    _try(fresh)


def _build(python: Path, fresh: Path, site: Path) -> None:
    _start(python, fresh, site)
    for distribution in _dependencies():
        _copy(distribution, fresh / site)
    try:
        _try(fresh)
    except InstallError:
        _start(python, fresh, site)
        _fetch_dependencies(python, fresh)
        _try(fresh)
    # The agent's user cannot write byte code. Some libraries ship files that do not compile.
    compile_all = ("-m", "compileall", "-qq", "-j0", "-s", fresh, "-p", VENV, fresh / site)
    run(fresh / "bin" / "python", "-I", *compile_all, check=False)
    run("chmod", "-R", "a+rX,go-w", fresh)


def _start(python: Path, fresh: Path, site: Path) -> None:
    """Make an environment that holds edgek alone."""
    remove(fresh)
    run(python, "-I", "-m", "venv", "--without-pip", fresh)
    add_program(fresh, site)


def add_program(fresh: Path, site: Path) -> None:
    """Write edgek's own part of an environment. scripts/build calls this too."""
    skip = shutil.ignore_patterns("__pycache__")
    shutil.copytree(PACKAGE, fresh / site / "edgek", ignore=skip, copy_function=shutil.copyfile)
    (fresh / site / "edgek/host/install/rootless-env").chmod(0o755)
    info = fresh / site / f"edgek-{__version__}.dist-info"
    info.mkdir()
    lines = ["Metadata-Version: 2.1", "Name: edgek", f"Version: {__version__}"]
    lines += [f"Requires-Dist: {requirement}" for requirement in _requirements()]
    (info / "METADATA").write_text("\n".join(lines) + "\n")
    (fresh / "bin").mkdir(exist_ok=True)
    for name, text in (("edgek", _EDGEK), ("edgek-zygote", _ZYGOTE)):
        launcher = fresh / "bin" / name
        launcher.write_text(text.format(venv=VENV, site=VENV / site))
        launcher.chmod(0o755)
    shutil.copytree(PACKAGE / "docs", fresh / "share" / "docs", copy_function=shutil.copyfile)
    shutil.copyfile(sample.FILES / "hello.yaml", fresh / "share" / "hello.yaml")
    shutil.copytree(
        sample.FILES / "notes", fresh / "share" / "notes", copy_function=shutil.copyfile
    )


def _try(fresh: Path) -> None:
    modules = "edgek.agent.daemon, edgek.cli.root, podman, pyroute2, yaml, h2, wsproto"
    modules += ", inotify_simple, edgek.util.httpcore_parts"
    modules += ", edgek.controllers.certificates.acme.child, lexicon.client"
    modules += ", edgek.controllers.certificates.acme.records"
    run(fresh / "bin" / "python", "-IB", "-c", f"import {modules}")


def _fetch_dependencies(python: Path, fresh: Path) -> None:
    try:
        run(fresh / "bin" / "python", "-I", "-m", "ensurepip")
        pip = (fresh / "bin" / "python", "-I", "-m", "pip", "--disable-pip-version-check")
        run(*pip, "install", "--no-compile", *_requirements())
        run(*pip, "uninstall", "--yes", "pip")
    except InstallError as error:
        raise InstallError(
            f"edgek's dependencies could not be fetched for {python}, and the installed edgek was "
            f"not changed. This step needs pip (Debian: python3-venv) and a package index, or "
            f"PIP_FIND_LINKS set to a folder of wheels.\n{error}"
        ) from error


def _requirements() -> list[str]:
    project = PACKAGE.parent / "pyproject.toml"
    if project.is_file() and (PACKAGE.parent / "systemd").is_dir():  # We run from a checkout.
        return list(tomllib.loads(project.read_text())["project"]["dependencies"])
    return [r for r in metadata.requires("edgek") or () if "extra ==" not in r]


def _dependencies() -> list[metadata.Distribution]:
    """Return the installed distributions that edgek needs, directly or not. One that is not
    installed is for another platform; if it is not, `_try` finds out. The optional libraries of
    DNS providers are among them if they are installed."""
    found: dict[str, metadata.Distribution] = {}
    todo = _requirements()
    while todo:
        requirement = todo.pop()
        name = re.split(r"[\s;<>=!~\[(]", requirement, maxsplit=1)[0].lower()
        if name not in found and "extra ==" not in requirement:
            for distribution in metadata.distributions(name=name):
                found[name] = distribution
                needs = distribution.requires or ()
                todo += [r.partition(";")[0] for r in needs] if name == "dns-lexicon" else needs
                break
    return [found[name] for name in sorted(found)]


def _copy(distribution: metadata.Distribution, site: Path) -> None:
    for file in distribution.files or ():
        source = Path(str(file.locate()))
        # What lies outside site-packages are scripts that name the old interpreter.
        if file.suffix != ".pyc" and ".." not in file.parts and source.is_file():
            (site / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source, site / file)


def _stamp(python: Path) -> str:
    digest = hashlib.sha256(str(python).encode())
    for distribution in _dependencies():
        digest.update(f"{distribution.name}=={distribution.version}".encode())
    for path in sorted(PACKAGE.rglob("*")):
        if path.is_file() and path.suffix != ".pyc":
            digest.update(str(path.relative_to(PACKAGE)).encode() + path.read_bytes())
    return digest.hexdigest()
