# Functions that find the installed Pythons. Written for bash 3.2, which is what macOS has.

# Whether $1 runs and is a Python that can build the environment. Free-threaded ones cannot: most packages have no wheels
# for them.
_python_fits() {
  "$1" -I -c 'import sys, sysconfig
sys.exit(sys.version_info[:2] != (3, 14) or bool(sysconfig.get_config_var("Py_GIL_DISABLED")))
' >/dev/null 2>&1 && "$1" -I -c 'import ensurepip, ssl, venv' >/dev/null 2>&1
}

# List the candidate interpreters, the user's choice first. A pyenv shim may refer to a version that is not selected, so
# each candidate is tested before it is used.
_python_candidates() {
  if [ -n "${CONSILIUM_PYTHON:-}" ]; then
    echo "$CONSILIUM_PYTHON"
    return
  fi
  type -aP python3 python3.14 python 2>/dev/null
  local candidate
  for candidate in \
    "${PYENV_ROOT:-${HOME:-}/.pyenv}"/versions/3.14*/bin/python \
    "${HOME:-}"/.local/share/uv/python/cpython-3.14*/bin/python3 \
    /opt/homebrew/bin/python3.14 /usr/local/bin/python3.14 /usr/bin/python3.14; do
    if [ -x "$candidate" ]; then
      echo "$candidate"
    fi
  done
}
