"""A poller's work on the input of one link: it reads, shakes hands and decrypts.

A socket is read only for a READ or a HANDSHAKE, of which a link has one at a time. So a poller is never more than one
buffer ahead of the loop, and a client that sends faster than it is served is held back by TCP.
"""

from libc.errno cimport EAGAIN, EINTR, ENOMEM, EPROTO, errno
from libc.stdlib cimport malloc
from libc.string cimport memcpy

cdef enum:
    HANDSHAKE_READ_BYTES = 4096        # What follows the handshake in such a read is not held to EMPTY_RECORDS_MAX.


cdef inline bint link_can_receive(const Link* link) noexcept nogil:
    if link.input == NULL or link.error != 0:
        return False
    return link.is_readable or link.peer_has_ended or link.has_buffered_input or link.input.bytes.size > 0


cdef Span read_socket(Link* link, Workspace* workspace, size_t capacity) noexcept nogil:
    """Return what has arrived, which may be nothing."""
    cdef ssize_t size = 0
    if link.is_readable and not link.peer_has_ended:
        size = recv(link.descriptor, workspace.wire, capacity, 0)
        if size == 0:
            link.peer_has_ended = True
        elif size > 0:
            link.is_readable = <size_t>size == capacity or link.hides_input
        elif errno == EAGAIN:
            link.is_readable = False
        elif errno != EINTR:
            link.error = errno
    return Span(&workspace.wire[0], max(size, 0))


cdef void complete_input(Link* link, Workspace* workspace, Span result) noexcept nogil:
    """Complete the READ or HANDSHAKE with a copy of these bytes."""
    cdef Operation* operation = link.input
    cdef char* copy = &link.small_input[0]
    if result.size > SMALL_INPUT_BYTES:
        copy = operation.memory = <char*>malloc(result.size)
        if copy == NULL:
            link.error = ENOMEM
            return
    if result.size > 0:
        memcpy(copy, result.data, result.size)
    operation.bytes = Span(copy, result.size)
    link.input = NULL
    complete(&workspace.completed, operation)


cdef void link_receive(Link* link, Workspace* workspace) noexcept nogil:
    """Read once for a READ. It stays unfinished if that gives neither bytes nor the peer's end."""
    cdef Span received = read_socket(link, workspace, workspace.read_size)
    if link.discards_input:
        received.size = 0
    elif link.tls.ssl != NULL and (received.size > 0 or link.has_buffered_input):
        received = decrypt_received(link, workspace, received)
    link.has_buffered_input = False
    if link.error == 0 and (received.size > 0 or link.peer_has_ended):
        complete_input(link, workspace, received)


cdef Span decrypt_received(Link* link, Workspace* workspace, Span received) noexcept nogil:
    """Decrypt what has arrived. An end without the notice of TLS is harmless, as messages carry their own length."""
    cdef size_t size
    cdef TlsOutcome outcome = tls_decrypt(&link.tls, received, workspace.plain, PLAIN_BYTES_MAX, &size)
    if outcome == TLS_FAILED:
        link.error = EPROTO
        return Span(NULL, 0)
    if outcome == TLS_PEER_HAS_ENDED:
        link.peer_has_ended = True
    send_tls_messages(link, workspace)         # such as the refusal of a renegotiation
    return Span(&workspace.plain[0], size)


cdef void link_shake_hands(Link* link, Workspace* workspace) noexcept nogil:
    """Take one step of a HANDSHAKE, which may take a millisecond."""
    cdef Span received = link.input.bytes
    cdef TlsOutcome outcome = TLS_NEEDS_INPUT
    cdef const char* reason = NULL
    link.input.bytes.size = 0
    if link.tls.ssl == NULL and not tls_open(&link.tls, link.tls_settings):
        link.error = ENOMEM
        return
    if received.size == 0:
        received = read_socket(link, workspace, HANDSHAKE_READ_BYTES)
    link.handshake_size += received.size
    while received.size > 0 and outcome == TLS_NEEDS_INPUT:
        if tls_feed(&link.tls, &received, RECORD_BYTES) < 0:
            link.error = ENOMEM
            return
        outcome = tls_shake_hands(&link.tls, &reason)
    send_tls_messages(link, workspace)
    if outcome == TLS_DONE:
        accept_handshake(link, workspace)
    elif outcome != TLS_NEEDS_INPUT:
        refuse_handshake(link, workspace, reason)
    elif link.peer_has_ended:
        refuse_handshake(link, workspace, "")
    elif link.handshake_size > link.tls_settings.handshake_size_max:
        refuse_handshake(link, workspace, "it is larger than HANDSHAKE_SIZE_BYTES_MAX")


cdef void accept_handshake(Link* link, Workspace* workspace) noexcept nogil:
    cdef ssize_t size = tls_certificate(&link.tls, workspace.plain)
    if size < 0:
        link.error = ENOMEM
        return
    link.has_buffered_input = True
    complete_input(link, workspace, Span(&workspace.plain[0], size))


cdef void refuse_handshake(Link* link, Workspace* workspace, const char* reason) noexcept nogil:
    """Make the link plain again, so that the loop can end it after OpenSSL's alert.

    An empty reason says that the peer has left.
    """
    tls_release(&link.tls)
    link.input.refusal = reason
    complete_input(link, workspace, Span(NULL, 0))
