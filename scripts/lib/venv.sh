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
  if [ -x .venv/bin/edgek ] && [ -f ".venv/.edgek-stamp${want:+-$want}" ] &&
     [ "$(cat ".venv/.edgek-stamp${want:+-$want}")" = "$stamp" ]; then
    return 0
  fi
  python="$(venv_python)"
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

# The interpreter every user of this machine can execute (the agent does not run as root).
venv_python() {
  local candidate
  for candidate in /usr/bin/python3 /usr/local/bin/python3 "$(command -v python3)"; do
    if [ -x "$candidate" ] && "$candidate" -c 'import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 11))' 2>/dev/null; then
      echo "$candidate"; return 0
    fi
  done
  echo "no Python >= 3.11 with venv found: apt-get install python3-venv" >&2
  return 1
}
