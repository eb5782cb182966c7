# Sourced: the virtual environment at the repository's root, made or brought up to date when needed.
# The stamp is the hash of pyproject.toml and of what was asked for, so a second run costs nothing.

# venv_ensure [dev]: .venv with edgek (editable) and, with "dev", what checks and tests need.
venv_ensure() {
  local want="${1:-}" python stamp
  stamp="$(cat pyproject.toml <(pwd) | sha256sum | cut -c1-16)"
  # pip takes a package for installed even if it was killed before it wrote the package's commands.
  [ ! -e .venv/.edgek-unfinished ] || rm -rf .venv
  # After an upgrade of Python the environment's packages are no longer found.
  [ ! -e .venv/bin/edgek ] || .venv/bin/edgek --version >/dev/null 2>&1 || rm -rf .venv
  [ ! -e .python-version ] || [ -d ".venv/lib/python$(cat .python-version)" ] || rm -rf .venv
  if [ -x .venv/bin/edgek ] && [ -f ".venv/.edgek-stamp${want:+-$want}" ] &&
     [ "$(cat ".venv/.edgek-stamp${want:+-$want}")" = "$stamp" ]; then
    return 0
  fi
  python="$(venv_python)" || return
  mkdir -p .venv
  touch .venv/.edgek-unfinished
  [ -x .venv/bin/python ] || "$python" -m venv .venv
  echo "installing edgek${want:+ and its $want tools} into .venv" >&2
  .venv/bin/python - "$want" <<'PY' > .venv/.edgek-wanted
import sys, tomllib
project = tomllib.load(open("pyproject.toml", "rb"))["project"]
extra = project["optional-dependencies"][sys.argv[1]] if sys.argv[1] else []
print(*project["dependencies"], *extra, sep="\n")
PY
  .venv/bin/python -m pip install -q --disable-pip-version-check -r .venv/.edgek-wanted \
    2> >(grep -v '^WARNING: Location' >&2)
  # The checkout itself: a path and a launcher. Nothing is built, and the launcher starts quicker
  # than the one pip writes.
  pwd > "$(.venv/bin/python -c 'import sysconfig; print(sysconfig.get_path("purelib"))')/edgek.pth"
  printf '#!%s\nimport sys\n\nfrom edgek.cli.main import main\n\nsys.exit(main())\n' \
    "$PWD/.venv/bin/python" > .venv/bin/edgek
  chmod 755 .venv/bin/edgek
  echo "$stamp" > .venv/.edgek-stamp
  [ -z "$want" ] || echo "$stamp" > ".venv/.edgek-stamp-$want"
  rm .venv/.edgek-unfinished
}

# venv_python: the Python of .python-version. One that every user can execute comes first, because
# the agent does not run as root.
venv_python() {
  local name candidate
  name="python$(cat "$(dirname "${BASH_SOURCE[0]}")/../../.python-version")"
  for candidate in "/usr/bin/$name" "/usr/local/bin/$name" "$(command -v "$name")"; do
    if [ -x "$candidate" ] && "$candidate" -c 'import venv, ensurepip' 2>/dev/null; then
      echo "$candidate"; return 0
    fi
  done
  echo "edgek needs $name with venv: see \"Python\" in edgek/docs/install.md" >&2
  return 1
}

# released_ensure: .venv/released, in which the tests run earlier releases. As on their users' hosts,
# that is the system's Python with the last release's libraries.
released_ensure() {
  local wanted
  wanted="$(.venv/bin/python -m tests.support.release --requirements)" || return 0  # no git history
  [ "$(cat .venv/released/wanted 2>/dev/null)" != "$wanted" ] || return 0
  echo "installing the last release's libraries into .venv/released" >&2
  /usr/bin/python3 -m venv --clear --without-pip .venv/released
  .venv/bin/python -m pip --python .venv/released/bin/python install -q --disable-pip-version-check \
    $wanted 2> >(grep -v '^WARNING: Location' >&2)
  echo "$wanted" > .venv/released/wanted
}
