"""A released edgek as a checkout that can be run: `python -m tests.support.release COMMIT FOLDER`.

Its code comes from git. Its `.venv` borrows the Python and the libraries of `.venv/released`, which
scripts/test installs from the list that `--requirements` prints.
"""

from __future__ import annotations

import inspect
import json
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Callable
from pathlib import Path
from typing import Any

# 2026.12.0 to 2026.12.6, by their feature levels
COMMITS = "53b5fe1", "66ab367", "80deffb", "f31e0e0", "320f7daa", "784faac8", "ccbb7f917"
LEVEL_1, LEVEL_2, LEVEL_3, LEVEL_4, LEVEL_5, LEVEL_6, LEVEL_7 = COMMITS
LAST = COMMITS[-1]  # A test names a level only if it is about what that release has stored.
LIVE = LAST  # The only release that runs beside this edgek, or whose command asks it.
STORED_ONLY = COMMITS[:-1]  # What these have stored still opens, but they are kept out as members.
ROOT = Path(__file__).parents[2]
ENVIRONMENT = ROOT / ".venv/released"


def level_of(commit: str) -> int:
    return COMMITS.index(commit) + 1


def since(commit: str) -> tuple[str, ...]:
    """That release and all later ones, for a test of what they have stored."""
    return COMMITS[COMMITS.index(commit) :]


def is_available() -> bool:
    """False in a source archive or a shallow clone, and without git."""
    if not shutil.which("git"):
        return False
    asked = ["git", "-C", ROOT, "rev-list", "--no-walk", *COMMITS, "--"]
    return subprocess.run(asked, capture_output=True).returncode == 0


def export(commit: str, folder: Path, *others: str) -> None:
    """Write the release's package, and those other folders of its tree, into an existing folder."""
    archive = subprocess.check_output(["git", "-C", ROOT, "archive", commit, "edgek", *others])
    subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)


def call(commit: str, folder: Path, function: Callable[..., object], *arguments: object) -> Any:
    """Run a function in the release's tree, which is written below the folder.

    The function must import all that it needs, and gets the release's `edgek` and `tests`. Its
    arguments and its result travel as JSON.
    """
    if not (tree := folder / commit).exists():
        tree.mkdir()
        export(commit, tree, "tests", "fixtures")
    program = f"""import edgek, json, sys
assert edgek.__file__.startswith({str(tree.resolve())!r}), edgek.__file__
{inspect.getsource(function)}
print(json.dumps({function.__name__}(*json.load(sys.stdin))))"""
    asked = json.dumps(arguments, default=str).encode()
    return json.loads(
        subprocess.check_output([sys.executable, "-c", program], input=asked, cwd=tree)
    )


def check_out(commit: str, folder: Path) -> Path:
    """Fill an existing folder, and return the path of the released `edgek` command."""
    export(commit, folder)
    assert ENVIRONMENT.exists(), "run scripts/test --packages first"
    python = (ENVIRONMENT / "bin/python").resolve()
    subprocess.run([python, "-m", "compileall", "-q", folder / "edgek"], check=True)
    subprocess.run([python, "-m", "venv", "--without-pip", folder / ".venv"], check=True)
    (libraries,) = ENVIRONMENT.glob("lib/python*/site-packages")
    (packages,) = folder.glob(".venv/lib/python*/site-packages")
    (packages / "edgek.pth").write_text(f"{folder}\n{libraries}\n")
    command = folder / ".venv" / "bin" / "edgek"
    command.write_text(
        f"#!{command.with_name('python')}\nfrom edgek.cli.main import main\n"
        "raise SystemExit(main())\n"
    )
    subprocess.run(["chmod", "-R", "a+rX", folder], check=True)
    command.chmod(0o755)
    return command


def requirements(commit: str = LAST) -> list[str]:
    text = subprocess.check_output(["git", "-C", ROOT, "show", f"{commit}:pyproject.toml"])
    return tomllib.loads(text.decode())["project"]["dependencies"]


def main() -> None:
    if sys.argv[1] != "--requirements":
        Path(sys.argv[2]).mkdir(parents=True)
        print(check_out(sys.argv[1], Path(sys.argv[2]).resolve()))
    elif is_available():
        print(*requirements())
    else:
        sys.exit(1)


if __name__ == "__main__":
    main()
