# Sourced by every command in scripts/. It puts an up-to-date virtual environment first on PATH.
#
# Needs nothing but Python 3.14. Finds one, and lets environment_build.py build the environment from the
# hashed lock, which it skips in a few milliseconds when nothing has changed.
#
# A script that only runs the product sets _consilium_for=run before: that takes a smaller environment.
#
#   CONSILIUM_VENV     where the environment lives (default: .venv in the project)
#   CONSILIUM_PYTHON   the Python to build it with (default: the first that fits)
#
# Written for bash 3.2, which is what macOS has.

CONSILIUM_ROOT="$(cd -P "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd -P)"
export CONSILIUM_ROOT
unset PYTHONHOME PYTHONPATH

. "$CONSILIUM_ROOT/scripts/tooling/environment/pythons.sh"

_find_python() {
  local candidate
  while IFS= read -r candidate; do
    if _python_fits "$candidate"; then
      echo "$candidate"
      return 0
    fi
  done <<EOF
$(_python_candidates || true)
EOF
  {
    echo "error: Consilium needs Python 3.14, not free-threaded, with its venv module, and none was found. Tried:"
    _python_candidates | while IFS= read -r candidate; do
      echo "  $candidate: $("$candidate" -I --version 2>&1 | head -n 1)"
    done
    echo "Install it (for example: uv python install 3.14), or name it in CONSILIUM_PYTHON."
  } >&2
  return 1
}

_consilium_python="$(_find_python)" || exit 1
CONSILIUM_VENV="$("$_consilium_python" -I "$CONSILIUM_ROOT/scripts/tooling/environment/environment_build.py" ${_consilium_for:-})" || exit $?
export CONSILIUM_VENV
export VIRTUAL_ENV="$CONSILIUM_VENV"
PATH="$CONSILIUM_VENV/bin:$PATH"
export PATH

# Runs a module of scripts/tooling as a program, as in `"${tooling[@]}" benchmark.command --help`.
tooling=(python -P "$CONSILIUM_ROOT/scripts/tooling/launch.py")
