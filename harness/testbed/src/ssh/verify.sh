# Fails, with the reason, if what unpack.sh has put in DIRECTORY cannot run on this machine.
#
# Usage: verify.sh DIRECTORY FORMER_ARCHITECTURE [PROGRAM]
set -eu
cd "$1"
architecture=$2 program=${3:-}
fail() { echo "$*" >&2; exit 1; }
has() { [ -n "$(find . -name "$1" | head -n 1)" ]; }
is_native() { [ -f "$program" ] && [ ! -L "$program" ] && head -c 4 "$program" | grep -q ELF; }

if [ "$(uname -m)" != "$architecture" ] && { is_native || has '*.so'; }; then
    fail "it was built for $architecture"
fi
if is_native; then
    missing=$(ldd "$program" 2>&1 | grep -F 'not found' | grep -Fv 'ldd: ' | head -n 1)
    [ -z "$missing" ] || fail "a library is missing:" $missing
fi
if [ -f pyvenv.cfg ]; then
    [ -e bin/python3 ] || { rm -rf "$1"; fail "python3 is not installed"; }
    python=$(bin/python3 -c 'import sys; print("python%d.%d" % sys.version_info[:2])')
    if [ ! -d "lib/$python" ]; then
        # Only compiled modules depend on the version of Python.
        former=$(ls lib | head -n 1)
        ! has '*.cpython-*.so' || fail "it was built for $former, and the machine has $python"
        ln -s "$former" "lib/$python"
    fi
fi
