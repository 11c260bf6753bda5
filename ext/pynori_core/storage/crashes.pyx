"""Reports a fatal signal with the stacks of all threads. Only a program that owns its process asks for that.

faulthandler writes the Python stacks to a file in memory. The handler adds the native stack of the crashed thread, and
copies all that to the logs in their format. A stack names files, lines and functions, and never a value.

The handlers of `guard.pxd` and `window.pyx` come later, and pass on what they cannot fix.
"""

import faulthandler

from libc.errno cimport errno
from libc.stdint cimport int64_t

cdef extern from "pynori_crash.h" nogil:
    ctypedef struct CrashTargets "pyn_crash_targets":
        int report
        const char* crash_path
        const char* log_path
        const char* json_fields
        bint is_stderr_json
        int64_t local_offset_seconds

    void crash_prepare "pyn_crash_prepare"(const CrashTargets* targets) noexcept
    void crash_take_over "pyn_crash_take_over"() noexcept

cdef tuple crash_strings = None    # that the handler points into


def report_crashes(bytes crash_path not None, bytes log_path not None, bytes json_fields not None, bint is_stderr_json,
                   int64_t local_offset_seconds):
    """Handle SIGSEGV, SIGABRT, SIGBUS, SIGFPE and SIGILL from now on. Call it once, before an environment is opened.

    A path may be empty. json_fields: of a log line, between its time and its message. Raises: OSError.
    """
    global crash_strings
    if crash_strings is not None:
        raise RuntimeError("crashes are already reported")
    cdef int report = memory_file(is_secret=False)
    if report < 0:
        raise OSError(errno, "cannot create a file in memory")
    crash_strings = (crash_path, log_path, json_fields)
    cdef CrashTargets targets = CrashTargets(report, crash_path, log_path, json_fields, is_stderr_json,
                                             local_offset_seconds)
    faulthandler.disable()
    crash_prepare(&targets)
    faulthandler.enable(report, all_threads=True)
    crash_take_over()
