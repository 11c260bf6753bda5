# shellcheck shell=bash
# The steps that ci/wheels, ci/packages and ci/release share. They package the last commit, and work outside the checkout.
root="$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)"
kept="$root/build/packages" # the compiler, the interpreters and the tools, which later runs use again
tools="$kept/tools/bin"
glibc=2.28
machine="$(uname -m)"
platform="manylinux_${glibc/./_}_$machine"
largest_installed_bytes=0

work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
cd "$work" || exit
git -c advice.detachedHead=false clone --quiet "$root" source
version="$(sed -n 's/^version = "\(.*\)"/\1/p' source/pyproject.toml)"
# shellcheck disable=SC2034
mapfile -t pythons < <(sed -n 's/.*"Programming Language :: Python :: \(3\.[0-9]*\)".*/\1/p' source/pyproject.toml)
source_package="$root/dist/pynori-$version.tar.gz"
ccache="$(command -v ccache || true)"
unset PYTHONPATH PYNORI_VARIANT
export PIP_DISABLE_PIP_VERSION_CHECK=1 CCACHE_NOHASHDIR=1

fail() {
    echo "$*" >&2
    exit 1
}

# Runs a command, and shows its output only if it fails.
quietly() { "$@" >"$work/output.log" 2>&1 || fail "$(cat "$work/output.log")"; }

# pip_install ENVIRONMENT ARGUMENT ...
pip_install() { quietly "$tools/pip" --python "$1/bin/python" install --constraint "$work/source/ci/constraints.txt" "${@:2}"; }

# conda_install FOLDER PACKAGE ...
conda_install() {
    [ "$(cat "$1/installed" 2>/dev/null)" != "$*" ] || return 0
    command -v micromamba >/dev/null || fail "Portable wheels need micromamba, which installs their compiler and interpreters."
    rm -rf "$1"
    quietly micromamba create --yes --prefix "$1" --override-channels --channel conda-forge "${@:2}"
    echo "$*" >"$1/installed"
}

# create_environment VERSION FOLDER
create_environment() {
    conda_install "$kept/python$1" "python=$1" "python_abi=$1=*_cp${1/./}" # not the free-threaded build
    "$kept/python$1/bin/python" -m venv --clear --without-pip "$2"
}

wheel_for() { echo "$root/dist/pynori-$version-cp${1/./}-cp${1/./}-$platform.whl"; }

build_source_package() {
    [ -x "$tools/pip" ] || python3 -m venv "$kept/tools"
    # This pip runs under each interpreter, and the one that comes with an old Python fails under a new one.
    pip_install "$kept/tools" pip auditwheel build patchelf twine Cython setuptools
    quietly "$tools/python" -m build --sdist --no-isolation --outdir "$root/dist" source
}

# build_wheels VERSION ...
build_wheels() {
    local python target="linux-${machine/x86_/}"
    local compiler="$ccache $kept/compiler/bin/$machine-conda-linux-gnu-gcc"
    conda_install "$kept/compiler" "gcc_impl_$target=14" "sysroot_$target=$glibc" lz4-c=1.10
    # This compiler would make every module search the compiler's own folder for libraries, on the user's machine too.
    sed -i "s|-rpath $kept/compiler/lib||" "$kept"/compiler/lib/gcc/*/*/specs
    tar -xzf "$source_package"
    # The wheels contain liblz4, since the package lz4 lacks wheels for some versions and would need a compiler there.
    sed -i "s/^\(    \"lz4>=[0-9.]*\)\",$/\1; sys_platform != 'linux'\",/" "pynori-$version/pyproject.toml"
    # All versions share one translation to C. Cython would repeat it if its own files were newer, so they come first.
    for python in "$@"; do
        create_environment "$python" "builder$python"
        pip_install "builder$python" --no-compile Cython setuptools
    done
    for python in "$@"; do
        echo "== building the wheel for Python $python"
        # These flags replace the interpreter's, which would do the same with its folder.
        CC="$compiler" CFLAGS="-DNDEBUG -fwrapv" LDSHARED="$compiler -shared" LDFLAGS="-L$kept/compiler/lib" PYNORI_LINK_LZ4=1 \
            quietly "$tools/pip" --python "builder$python/bin/python" wheel --no-build-isolation --no-deps \
            --wheel-dir "built$python" "./pynori-$version"
        PATH="$tools:$PATH" LD_LIBRARY_PATH="$kept/compiler/lib" \
            quietly auditwheel repair --plat "$platform" --only-plat --wheel-dir "$root/dist" "built$python"/*.whl
    done
}

# Installs a package into an empty environment, and runs the main job with no compiler in reach: try_package FOLDER ARGUMENT ...
try_package() {
    local bytes
    pip_install "$@"
    PATH="$work/$1/bin" python -I source/tests/installed.py
    bytes="$(du -sb --exclude='numpy*' "$1/lib" | cut -f1)"
    echo "== ${2##*/} works, and takes $((bytes / 1000000)) MB with its dependencies except NumPy"
    [ "$bytes" -le "$largest_installed_bytes" ] || largest_installed_bytes="$bytes"
}

try_wheel() {
    create_environment "$1" "installed$1"
    try_package "installed$1" "$(wheel_for "$1")" --only-binary :all:
}
