"""Gives new threads stacks as large as the engine needs. musl's have 128 KB, or 1 MB in Alpine's Python."""

from __future__ import annotations

import _thread
import ctypes

from pynori import limits

_ATTRIBUTES_SIZE_BYTES = 128  # more than a pthread_attr_t has anywhere


def enlarge_stacks() -> None:
    """Raise the default of this process if it is small. Only the pages that a thread touches take memory."""
    libc, size = ctypes.CDLL(None), ctypes.c_size_t()
    attributes = (ctypes.c_uint64 * (_ATTRIBUTES_SIZE_BYTES // 8))()
    if not hasattr(libc, "pthread_getattr_default_np") or libc.pthread_getattr_default_np(attributes) != 0:
        return
    libc.pthread_attr_getstacksize(attributes, ctypes.byref(size))
    if size.value < limits.THREAD_STACK_SIZE_BYTES_MIN:
        libc.pthread_attr_setstacksize(attributes, ctypes.c_size_t(limits.THREAD_STACK_SIZE_BYTES_MIN))
        libc.pthread_setattr_default_np(attributes)
        # The call without an argument would reset a size that the program has chosen.
        if (chosen := _thread.stack_size(limits.THREAD_STACK_SIZE_BYTES_MIN)) > limits.THREAD_STACK_SIZE_BYTES_MIN:
            _thread.stack_size(chosen)
    libc.pthread_attr_destroy(attributes)
