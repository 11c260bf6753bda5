"""What an encrypted environment shares with its windows of decrypted pages (`window.pyx`)."""

from libc.stdint cimport uint64_t
from pynori_core.base cimport ErrorDetail

cdef struct PageLoss:              # a page that was in use could not be brought back
    uint64_t happened              # atomic; set after `cause`, and before anybody can see a wrong byte
    ErrorDetail cause
