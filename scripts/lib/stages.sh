# Sourced: the stages of a whole test run. They run one after the other, and each leaves a record
# of its tests in .test-runs/TIME-TIER.

# stages_begin TIER
stages_begin() {
  stages_folder=".test-runs/$(date +%Y%m%d-%H%M%S)-$1"
  stages_code=0
  mkdir -p "$stages_folder"
}

# timed NAME COMMAND…: in a whole run, notes for the report when the command began and how long it took.
timed() {
  local began=$SECONDS
  "${@:2}"
  local code=$?
  if [ -n "${stages_folder:-}" ]; then
    printf '%5d s %s, from second %d\n' $((SECONDS - began)) "$1" "$began" >> "$stages_folder/steps.txt"
  fi
  return "$code"
}

# stage NAME PYTEST ARGUMENTS…: a failure does not keep the next stage from running.
stage() {
  local code=0
  echo "=== $1, after $((SECONDS / 60)) min $((SECONDS % 60)) s"
  timed "stage $1" .venv/bin/python -m pytest -q -rfE -o faulthandler_timeout=1200 \
    "--record=$stages_folder/$1.jsonl" "${@:2}" 9>&- || code=$?
  [ "$code" != 2 ] || exit 2  # It was interrupted.
  # Only a failed test can get a second try, and pytest says 1 for some other troubles too.
  [ "$code" != 1 ] || grep -qs '"failed": true' "$stages_folder/$1.jsonl" || code=3
  stages_code=$((code > stages_code ? code : stages_code))
}

# stages_second_try: if a host was starved in each test that failed, these run again, alone.
stages_second_try() {
  local again
  if [ "$stages_code" = 1 ] && again="$(.venv/bin/python scripts/lib/report.py "$stages_folder" --again)"; then
    stages_code=0
    mapfile -t again <<< "$again"
    stage second-try "${again[@]}"
  fi
}

# stages_end: prints the report, and returns the run's exit code.
stages_end() {
  .venv/bin/python scripts/lib/report.py "$stages_folder" --times > "$stages_folder/times.txt"
  .venv/bin/python scripts/lib/report.py "$stages_folder"
  echo "=== $([ "$stages_code" = 0 ] && echo passed || echo FAILED) in $((SECONDS / 60)) min $((SECONDS % 60)) s"
  return "$stages_code"
}
