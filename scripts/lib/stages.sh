# Sourced: the stages of a whole test run. They run one after the other, and each leaves a record
# of its tests in .test-runs/TIME.

# stages_subject KIND: what a run tests. Only a run with the same subject can be continued.
stages_subject() {
  echo "$1"
  { git rev-parse HEAD && git status --porcelain && git diff HEAD; } 2>/dev/null || :
}

# stages_begin KIND
stages_begin() {
  stages_folder=".test-runs/$(date +%Y%m%d-%H%M%S)"
  stages_code=0
  mkdir -p "$stages_folder"
  stages_subject "$1" > "$stages_folder/subject.txt"
}

# stages_continue KIND: takes up the last run, with its results and its time.
stages_continue() {
  local folders=(.test-runs/*)
  stages_folder="${folders[-1]}"
  stages_subject "$1" | cmp -s - "$stages_folder/subject.txt" || {
    echo "scripts/test: the last run was of another kind or of other code; leave out --continue" >&2
    exit 2
  }
  stages_code=0
  ! grep -qs '"failed": true' "$stages_folder"/*.jsonl || stages_code=1
  SECONDS="$(cat "$stages_folder/seconds.txt" 2>/dev/null || echo 0)"
}

# timed NAME COMMAND…: in a whole run, notes for the report when the command began and how long it took.
timed() {
  local began=$SECONDS
  "${@:2}"
  local code=$?
  if [ -n "${stages_folder:-}" ]; then
    printf '%5d s %s, from second %d\n' $((SECONDS - began)) "$1" "$began" >> "$stages_folder/steps.txt"
    echo "$SECONDS" > "$stages_folder/seconds.txt"
  fi
  return "$code"
}

# stage NAME PYTEST ARGUMENTS…: a failure does not keep the next stage from running.
stage() {
  local code=0 ended="$stages_folder/$1.code"
  echo "=== $1, after $((SECONDS / 60)) min $((SECONDS % 60)) s"
  if [ -e "$ended" ]; then
    code="$(cat "$ended")"
  else
    timed "stage $1" .venv/bin/python -m pytest -q -rfE -o faulthandler_timeout=1200 \
      "--record=$stages_folder/$1.jsonl" --skip-recorded "${@:2}" 9>&- || code=$?
    [ "$code" != 2 ] || exit 2  # It was interrupted.
    [ "$code" != 5 ] || [ ! -s "$stages_folder/$1.jsonl" ] || code=0  # No test was left to run.
    echo "$code" > "$ended"
  fi
  # Only a failed test can get a second try, and pytest says 1 for some other troubles too.
  [ "$code" != 1 ] || grep -qs '"failed": true' "$stages_folder/$1.jsonl" || code=3
  stages_code=$((code > stages_code ? code : stages_code))
}

# stages_end: if a host was starved in each test that failed, these run again, alone. Then the report.
stages_end() {
  local again
  if [ "$stages_code" = 1 ] && again="$(.venv/bin/python scripts/lib/report.py "$stages_folder" --again)"; then
    stages_code=0
    mapfile -t again <<< "$again"
    stage second-try "${again[@]}"
  fi
  .venv/bin/python scripts/lib/report.py "$stages_folder" --times > "$stages_folder/times.txt"
  .venv/bin/python scripts/lib/report.py "$stages_folder"
  echo "=== $([ "$stages_code" = 0 ] && echo passed || echo FAILED) in $((SECONDS / 60)) min $((SECONDS % 60)) s"
  return "$stages_code"
}
