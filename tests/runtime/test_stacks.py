"""Where threads get small stacks, as with musl, a deep recursion in an index does not end the process."""

import subprocess
import sys

PROGRAM = """
import ctypes
libc, attributes = ctypes.CDLL(None), (ctypes.c_uint64 * 16)()
libc.pthread_attr_init(attributes)
libc.pthread_attr_setstacksize(attributes, ctypes.c_size_t(128 * 1024))
assert libc.pthread_setattr_default_np(attributes) == 0

import pynori

with pynori.open("mem://") as database:
    database.collection("Notes").put({"n": 1}, id="notes/1")
    source = "static class C { static object F(dynamic x) { return F(x) + 1; } }"
    database.put_index("Deep", "from it in docs.Notes select new { n = C.F(it.n) }", AdditionalSources={"C": source})
    try:
        database.query("from index Deep")
    except pynori.errors.PynoriError:
        pass
    print("alive")
"""


def test_a_helper_that_recurses_fails_by_itself() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0 and "alive" in done.stdout, done
