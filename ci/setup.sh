# shellcheck shell=bash
# The set-up of a checkout, shared by ./run and ci/all: system packages, the virtual environment and the engine's build.
# PYTHON names the interpreter, and PYNORI_VENV the environment. It keeps to what macOS has: bash 3.2 and the BSD tools.
root="$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)"
venv="${PYNORI_VENV:-$root/.venv}"
[[ "$venv" = /* ]] || venv="$PWD/${venv#./}"
venv="${venv%/}"
python="${PYTHON:-python3}"
export PIP_DISABLE_PIP_VERSION_CHECK=1

has() { command -v "$1" >/dev/null; }

# Prints the Debian packages that a build needs and this machine lacks.
missing_for_build() {
    "$python" -c 'import sys; sys.exit(sys.version_info < (3, 14))' 2>/dev/null || {
        echo "Pynori needs Python 3.14 or later, got: $("$python" --version 2>&1). Set PYTHON to a newer interpreter." >&2
        return 1
    }
    local name compiler="${CC:-gcc}"
    name="$("$python" -c 'import sys; print("python%d.%d" % sys.version_info[:2])')"
    echo '#include <stdio.h>' | $compiler -E - >/dev/null 2>&1 || echo gcc libc6-dev
    [ -f "$("$python" -c 'import sysconfig; print(sysconfig.get_path("include"))')/Python.h" ] || echo "$name-dev"
    "$python" -c 'import ensurepip' 2>/dev/null || echo "$name-venv"
}

# Installs Debian packages as root. Anyone else gets the command that does it.
install_packages() {
    [ $# -gt 0 ] || return 0
    if [ "$(uname)" = Darwin ]; then
        echo "Some programs are missing. Debian calls them: $*"
        echo "On macOS, 'xcode-select --install' installs the compiler, and Python comes from python.org or Homebrew."
        return 1
    fi
    if [ "$(id -u)" != 0 ] || ! has apt-get; then
        echo "Some system packages are missing. On Debian or Ubuntu, install them with this command, then try again:"
        echo "    sudo sh -c 'apt-get update && apt-get install -y --no-install-recommends $*'"
        return 1
    fi
    echo "Installing system packages: $*"
    apt-get update -qq || true # one unreachable source need not be the one that has them
    DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends "$@" >/dev/null
}

# Prints what an installation depends on, apart from the engine's sources.
installation_key() { echo "$root" "$venv" "$(cat "$root/pyproject.toml" "$root/setup.py" | cksum)"; }
is_installed() { [ -x "$venv/bin/python" ] && [ "$(cat "$venv/pynori.installed" 2>/dev/null)" = "$(installation_key)" ]; }
is_built() {
    compgen -G "$root/ext/pynori_core/base.*.so" >/dev/null && [ -f "$venv/pynori.built" ] &&
        [ -z "$(find "$root/ext" \( -name '*.pyx' -o -name '*.pxd' -o -name '*.h' \) -newer "$venv/pynori.built" -print -quit)" ]
}

# Installs some groups of requirements: `build`, `runtime` and extras. `pip install '.[extra]'` would compile the engine again.
install_requirements() {
    "$venv/bin/python" - "$root/pyproject.toml" "$@" >"$venv/requirements.txt" <<'EOF'
import sys, tomllib
with open(sys.argv[1], "rb") as file:
    settings = tomllib.load(file)
project = settings["project"]
groups = {"build": settings["build-system"]["requires"], "runtime": project["dependencies"], **project["optional-dependencies"]}
print(*(each for name in sys.argv[2:] for each in groups[name]), sep="\n")
EOF
    # Few modules of these packages are ever imported.
    "$venv/bin/python" -m pip install --quiet --no-compile --requirement "$venv/requirements.txt" \
        ${constraints:+--constraint "$constraints"}
}

# Makes $venv/bin/pynori run this checkout. Returns at once when nothing has changed.
# The arguments name extras that a first build installs while it compiles.
# shellcheck disable=SC2120
set_up() {
    is_installed && is_built && return
    local missing
    missing="$(missing_for_build)"
    # shellcheck disable=SC2086
    install_packages $missing
    mkdir -p "$venv"
    (
        "$python" -c 'import fcntl; fcntl.flock(9, fcntl.LOCK_EX)' # a second caller waits for the first
        is_installed && is_built && exit
        touch "$venv/pynori.building" # a source that changes during the build is newer than this
        if is_installed; then
            echo "Rebuilding the engine"
            PATH="$venv/bin:$PATH" "$root/ci/build"
        else
            echo "Building Pynori in $venv. This takes two to three minutes on two cores."
            "$python" -m venv "$venv"
            install_requirements build
            install_requirements build runtime "$@" &
            requirements=$!
            trap wait EXIT # if the build fails, that pip must end before the lock does
            "$venv/bin/python" -m pip install --quiet --no-build-isolation --no-deps --editable "$root"
            wait "$requirements"
            "$venv/bin/python" -c 'import ctypes; ctypes.CDLL("libnghttp2.so.14")' 2>/dev/null ||
                install_requirements build runtime kv || echo "Without libnghttp2, the server cannot use --rpc-addr."
            installation_key >"$venv/pynori.installed"
        fi
        "$venv/bin/python" -m compileall -q -j 0 "$root/pynori" # as pip does for an installed package
        mv "$venv/pynori.building" "$venv/pynori.built"
    ) 9>"$venv/pynori.lock"
}
