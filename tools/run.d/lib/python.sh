# Provides the Python of .python-version to the scripts and the tests. Sourced after common.sh.
# shellcheck shell=bash
source "$LAMPPOST_TOP/tools/run.d/lib/conda.sh"

# Has only a link python3, so that the other programs of that Python's directory stay off the PATH of the tests.
PYTHON_BIN=$LAMPPOST_CACHE/bin

# _python_path COMMAND VERSION: prints the path of the interpreter if it is recent enough, and can create a virtual
# environment. The command may be a script of a version manager, which would not work in a test.
_python_path() {
  "$1" -c "import ensurepip, os, sys; assert sys.version_info >= (${2/./,}); print(os.path.realpath(sys.executable))" \
    2>/dev/null
}

_link_python() {
  mkdir -p "$PYTHON_BIN"
  [ "$PYTHON_BIN/python3" -ef "$1" ] || ln -sf "$1" "$PYTHON_BIN/python3"
}

# Points the link at the system's Python. Fails if the system has none that is recent enough.
link_system_python() {
  local version path
  version=$(<"$LAMPPOST_TOP/.python-version")
  path=$(_python_path "python$version" "$version" || _python_path python3 "$version") && _link_python "$path"
}

# need_python: makes python3 the system's Python if that is recent enough, and otherwise conda-forge's.
need_python() {
  local version
  if ! link_system_python; then
    version=$(<"$LAMPPOST_TOP/.python-version")
    need_conda_packages "$LAMPPOST_CACHE/conda/python-$version" "Python $version" "python=$version"
    _link_python "$LAMPPOST_CACHE/conda/python-$version/bin/python$version"
  fi
  export PATH=$PYTHON_BIN:${PATH#"$PYTHON_BIN":}
}
