# shellcheck shell=bash
# Functions for .ci/run: steps, background jobs, shares and the final report.

logs=$(mktemp -d)
touch "$logs/"{durations,failed,repeated,skipped}

# skip TEXT: records a check that does not run, with the reason.
skip() { echo "$1" >>"$logs/skipped"; }

# record NAME COMMAND…: runs a command, and records its duration, its failure and the starts that it has repeated.
# Status 77 means that this machine cannot run the command.
record() {
  local name=$1 started=$SECONDS output status
  output=$(mktemp -p "$logs")
  # A function that is called in a condition would ignore `set -e`.
  set +e
  (set -e; "${@:2}") 2>&1 | tee "$output"
  status=${PIPESTATUS[0]}
  set -e
  sed -n 's/^ *REPEATED //p' "$output" >>"$logs/repeated"
  printf '%5d s  %s\n' $((SECONDS - started)) "$name" >>"$logs/durations"
  case $status in
    0) ;;
    77) skip "$name: this machine cannot run all of it; its output gives the reason" ;;
    *) echo "$name" >>"$logs/failed" ;;
  esac
}

# step NAME COMMAND…: runs a check. A failure is reported at the end, so that the other checks still run.
step() {
  printf '\n== %s (at %d s)\n' "$1" "$SECONDS"
  record "$@"
}

# require NAME COMMAND…: runs a step that the later ones need, and stops if any step has failed so far.
require() {
  step "$@"
  [ ! -s "$logs/failed" ]
}

# background NAME COMMAND… starts a check. finish NAME waits for it, and prints its output.
declare -A jobs_by_name
background() {
  { record "$1 (in the background)" "${@:2}"; touch "$logs/$1.ended"; } >"$logs/$1.out" &
  jobs_by_name[$1]=$!
}
finish() {
  printf '\n== %s (at %d s)\n' "$1" "$SECONDS"
  # The shell can forget a job that ended long ago.
  wait "${jobs_by_name[$1]}" 2>/dev/null || true
  cat "$logs/$1.out"
  [ -e "$logs/$1.ended" ] || echo "$1, which was killed" >>"$logs/failed"
}

shares_run=()
share() {
  shares_run+=("$1")
  step "share $1" .ci/shares.py run "$1"
}

# select_shares MINUTES: runs the most urgent shares that end within this time since the start.
select_shares() {
  local name minutes reason order unchecked=()
  order=$(.ci/shares.py order)
  while read -r name minutes reason; do
    if [ $((SECONDS + 60 * minutes)) -le $((60 * $1)) ]; then
      share "$name" </dev/null
    elif [ "$reason" = changed ]; then
      unchecked+=("$name")
    fi
  done <<<"$order"
  [ ${#unchecked[@]} = 0 ] || skip "no time remained for these shares of the change: .ci/run share ${unchecked[*]}"
}

# Prints the durations, and what was skipped, repeated or failed. It runs at the end, also after a failure.
report() {
  local status=$? list
  for list in durations skipped repeated failed; do
    printf '\n== %s\n' $list
    grep . "$logs/$list" || echo none
  done
  [ ! -s "$logs/failed" ] || status=1
  rm -rf "$logs"
  printf '\nTo repeat this selection: .ci/run %s\n' "$1${shares_run[*]:+ ${shares_run[*]}}"
  if [ $status = 0 ]; then echo "Passed in $SECONDS s."; else echo "FAILED after $SECONDS s."; fi
  exit $status
}
