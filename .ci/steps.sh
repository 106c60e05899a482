# The steps that .ci/run and .ci/full share. Both source this file in the project's root.
# Every step runs, even after a failure. `report` then names the steps that failed or lack their data.

GATE_PARTS="readme checks integration"
cache="${XDG_CACHE_HOME:-$HOME/.cache}/consilium"

# Creates the temporary folder, and notes the commit before any step can change a file.
begin() {
  # Tests sync many small writes, which is cheaper in memory. They need several GiB.
  if [ -z "${TMPDIR:-}" ] && [ "$(df -Pk /dev/shm 2>/dev/null | awk 'NR == 2 { print int($4 / 2^20) }')" -ge 16 ] 2>/dev/null; then
    export TMPDIR=/dev/shm
  fi
  scratch="$(mktemp -d "${TMPDIR:-/tmp}/ci.XXX")" || exit 1
  trap '[ -z "${background:-}" ] || kill -INT -- "-$background"; wait; rm -rf "$scratch"' EXIT
  chmod 1777 "$scratch"
  export TMPDIR="$scratch"

  # Dozens of processes share the cores. Under the batch policy they interrupt each other less, which saves CPU time.
  chrt --batch --pid 0 "$$" 2>/dev/null || true

  export MYPY_CACHE_DIR="${MYPY_CACHE_DIR:-$cache/mypy}"
  # The wheel that tests/installed builds then reuses the work of scripts/compiled.
  export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$cache/cargo}"
  users_path="$PATH"
  PATH="$PATH:/usr/sbin:$cache/tools/bin:$cache/debian/usr/bin:$cache/debian/usr/sbin"
  tested_commit="$(current_commit)"
  if [ ! -d "${CONSILIUM_TEST_DATA:-../shared/data}" ]; then
    echo "  the tests on third-party data (CONSILIUM_TEST_DATA), which each tier has listed" >>"$scratch/without-data"
  fi
}

current_commit() {
  echo "$(git rev-parse --short=12 HEAD 2>/dev/null || echo unknown)$([ -z "$(git status --porcelain 2>/dev/null)" ] || echo +edits)"
}

step() {
  local started="$SECONDS"
  echo "==== $*"
  if "$@"; then
    echo "==== passed after $((SECONDS - started)) s: $*"
  else
    echo "==== FAILED after $((SECONDS - started)) s: $*"
    echo "  $*" >>"$scratch/failed"
  fi
}

# Runs two groups of steps at the same time, so that one uses the cores while the other waits.
together() {
  set -m  # The second group gets a process group of its own, which the trap can interrupt.
  "$2" </dev/null >"$scratch/$2" 2>&1 &
  background="$!"
  set +m
  "$1"
  wait "$background" || echo "  $2 was interrupted" >>"$scratch/failed"
  background=""
  cat "$scratch/$2"
}

# report PART...   Prints the result, records it for `.ci/full --status`, and fails if a step has failed.
report() {
  local part result="passed"
  if [ -e "$scratch/without-data" ]; then
    result="incomplete"
    echo "not run, because their data is missing:"
    cat "$scratch/without-data"
  fi
  [ ! -e "$scratch/failed" ] || result="failed"
  mkdir -p "$cache"
  for part in "$@"; do
    echo "$part $result $tested_commit $SECONDS" >>"$cache/ci-results"
  done
  if [ "$result" = failed ]; then
    echo "failed:" >&2
    cat "$scratch/failed" >&2
    return 1
  fi
  echo "everything that ran passed on $tested_commit, in $SECONDS s"
}

installation() {
  step scripts/setup
  step .ci/install-tools "$cache"
}

after_installation() {
  unset CONSILIUM_PYTHON  # The release check would take it for a Python that has all packages.
  step scripts/compiled
}

# The README's two commands, as a new user runs them: in a new environment, and without the tools that CI installs.
readme_commands() {
  local -x PATH="$users_path" CONSILIUM_VENV="$PWD/.venv-readme"
  step scripts/demo --folder "$scratch/demo"
  step scripts/demo --stop --folder "$scratch/demo"
  step scripts/test --strict-skips
}

checks() {
  step scripts/check
  step scripts/site
}

safety_tier() {
  step scripts/test --safety --strict-skips
}

demo_check_and_releases() {
  step scripts/demo --json
  if [ -d ../shared ]; then
    step ../shared/released/check
  else
    echo "  the promises of the releases (../shared/released/check)" >>"$scratch/without-data"
  fi
}

integration_tier() {
  step scripts/test --integration --strict-skips
}
