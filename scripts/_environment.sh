# Sourced by every script in this folder. It puts an up-to-date virtual environment first on PATH.
#
# Needs nothing but a Python from 3.11 to 3.14. Finds one, and lets _environment.py build the environment from the hashed
# lock, which it skips in a few milliseconds when nothing has changed.
#
# A script that only runs the product sets _consilium_for=run before: that takes a smaller environment.
#
#   CONSILIUM_VENV     where the environment lives (default: .venv in the project)
#   CONSILIUM_PYTHON   the Python to build it with, and anew where it has another version (default: the first that fits)
#
# Written for bash 3.2, which is what macOS has.

CONSILIUM_ROOT="$(cd -P "$(dirname "${BASH_SOURCE[0]}")/.." && pwd -P)"
export CONSILIUM_ROOT
unset PYTHONHOME PYTHONPATH

# Whether $1 runs and is a Python that can build the environment. Free-threaded ones cannot: most packages have no wheels
# for them.
_python_fits() {
  "$1" -I -c 'import sys, sysconfig
sys.exit(not (3, 11) <= sys.version_info[:2] <= (3, 14) or bool(sysconfig.get_config_var("Py_GIL_DISABLED")))
' >/dev/null 2>&1 && "$1" -I -c 'import ensurepip, ssl, venv' >/dev/null 2>&1
}

# List the candidate interpreters, the user's choice first. A pyenv shim may refer to a version that is not selected, so
# each candidate is tested before it is used.
_python_candidates() {
  if [ -n "${CONSILIUM_PYTHON:-}" ]; then
    echo "$CONSILIUM_PYTHON"
    return
  fi
  type -aP python3 python3.14 python3.13 python3.12 python3.11 python 2>/dev/null
  local candidate
  for candidate in \
    "${PYENV_ROOT:-${HOME:-}/.pyenv}"/versions/3.1[1-4].*/bin/python \
    "${HOME:-}"/.local/share/uv/python/cpython-3.1[1-4].*/bin/python3 \
    /opt/homebrew/bin/python3.1[1-4] /usr/local/bin/python3.1[1-4] /usr/bin/python3.1[1-4]; do
    if [ -x "$candidate" ]; then
      echo "$candidate"
    fi
  done
}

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
    echo "error: Consilium needs a Python from 3.11 to 3.14, not free-threaded, with its venv module, and none was found. Tried:"
    _python_candidates | while IFS= read -r candidate; do
      echo "  $candidate: $("$candidate" -I --version 2>&1 | head -n 1)"
    done
    echo "Install one (on Debian and Ubuntu: apt-get install python3 python3-venv), or name one in CONSILIUM_PYTHON."
  } >&2
  return 1
}

_consilium_python="$(_find_python)" || exit 1
CONSILIUM_VENV="$("$_consilium_python" -I "$CONSILIUM_ROOT/scripts/_environment.py" ${_consilium_for:-})" || exit $?
export CONSILIUM_VENV
export VIRTUAL_ENV="$CONSILIUM_VENV"
PATH="$CONSILIUM_VENV/bin:$PATH"
export PATH
