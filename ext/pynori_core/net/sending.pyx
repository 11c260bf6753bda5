"""A poller's work on the output of one link: it compresses, encrypts and sends, as far as the socket takes it.

Bytes are encrypted only as fast as the peer reads, so a link holds at most one batch of records. A failure is noted in
`link.error`.
"""

from libc.errno cimport EAGAIN, EINTR, ENOBUFS, ENOMEM, EPROTO, errno
from libc.stdio cimport snprintf
from libc.stdlib cimport malloc
from libc.string cimport memcpy, memset
from posix.uio cimport iovec

from pynori_core.base cimport output_append, output_release

cdef enum:
    TURN_BYTES = 1048576               # After sending so much, a link waits until the others have been served.
    GATHERED_WRITES_MAX = 64           # of one system call
    RECORD_BATCH_BYTES = 65536         # that are encrypted for one system call
    UNSENT_RECORDS_BYTES_MAX = 262144  # Only a peer that provokes messages of TLS and does not read gets so many.
    SIZE_DIGITS_MAX = 20


cdef inline bint link_can_send(const Link* link) noexcept nogil:
    return link.is_writable and link.error == 0 and (link.outputs.first != NULL or link.records.size > 0)


cdef void link_send(Link* link, Workspace* workspace) noexcept nogil:
    """Take one turn of sending."""
    cdef size_t sent_size = 0
    while link_can_send(link) and sent_size < TURN_BYTES:
        if link.records.size > 0:
            sent_size += send_kept_records(link)
        elif link.outputs.first.kind == END:
            send_end(link, workspace)
        elif link.tls.ssl != NULL:
            sent_size += send_encrypted(link, workspace)
        else:
            sent_size += send_plain(link, workspace)


cdef size_t sent_size_of(Link* link, ssize_t result) noexcept nogil:
    """Return how many bytes a system call has sent, and note why if it has sent none."""
    if result >= 0:
        return result
    if errno == EAGAIN:
        link.is_writable = False
    elif errno != EINTR:
        link.error = errno
    return 0


cdef bint prepare_write(Operation* write, Workspace* workspace) noexcept nogil:
    """Replace the bytes of a write that has a coding with the whole message. Return False if memory is short."""
    cdef size_t head_size_max
    cdef size_t body_size = 0
    cdef char digits[SIZE_DIGITS_MAX + 1]
    cdef size_t digit_count
    cdef char* body
    cdef char* head
    if write.coding == CODING_NONE:
        return True
    head_size_max = write.before_size.size + SIZE_DIGITS_MAX + write.after_size.size
    write.memory = <char*>malloc(head_size_max + compressed_size_max(write.bytes.size))
    if write.memory != NULL:
        body = write.memory + head_size_max
        body_size = compress(&workspace.compressor, write.coding, write.bytes, body)
    if body_size == 0:
        write.link.error = ENOMEM
        return False
    digit_count = snprintf(digits, sizeof(digits), "%zu", body_size)
    head = body - write.after_size.size - digit_count - write.before_size.size
    memcpy(head, write.before_size.data, write.before_size.size)
    memcpy(head + write.before_size.size, digits, digit_count)
    memcpy(body - write.after_size.size, write.after_size.data, write.after_size.size)
    write.bytes = Span(head, body + body_size - head)
    write.coding = CODING_NONE
    return True


cdef size_t send_plain(Link* link, Workspace* workspace) noexcept nogil:
    cdef iovec parts[GATHERED_WRITES_MAX]
    cdef msghdr message
    cdef Operation* write = link.outputs.first
    cdef size_t count = 0
    cdef size_t size = 0
    while write != NULL and write.kind == WRITE and count < GATHERED_WRITES_MAX and size < TURN_BYTES:
        if not prepare_write(write, workspace):
            return 0
        parts[count].iov_base = <void*>write.bytes.data
        parts[count].iov_len = min(write.bytes.size, TURN_BYTES - size)
        size += parts[count].iov_len
        count += 1
        write = write.next
    if count == 1:                     # The kernel has less to copy for this call.
        size = sent_size_of(link, send(link.descriptor, parts[0].iov_base, size, MSG_NOSIGNAL))
    else:
        memset(&message, 0, sizeof(message))
        message.msg_iov = parts
        message.msg_iovlen = count
        size = sent_size_of(link, sendmsg(link.descriptor, &message, MSG_NOSIGNAL))
    complete_sent(link, workspace, size)
    return size


cdef void complete_sent(Link* link, Workspace* workspace, size_t size) noexcept nogil:
    """Take so many bytes off the first writes, and complete those that have none left."""
    cdef Operation* write
    cdef size_t part_size
    while size > 0:
        write = link.outputs.first
        part_size = min(size, write.bytes.size)
        span_skip(&write.bytes, part_size)
        size -= part_size
        if write.bytes.size == 0:
            complete(&workspace.completed, queue_pop(&link.outputs))


cdef size_t send_encrypted(Link* link, Workspace* workspace) noexcept nogil:
    """Encrypt and send one batch. A write is complete when it is encrypted, although records may remain unsent."""
    cdef Operation* write = link.outputs.first
    cdef size_t size = 0
    while write != NULL and write.kind == WRITE and size < RECORD_BATCH_BYTES:
        if not prepare_write(write, workspace):
            return 0
        if not tls_encrypt(&link.tls, &write.bytes):
            link.error = EPROTO
            return 0
        size += tls_take_output(&link.tls, workspace.wire + size, READ_BYTES_MAX - size)
        if write.bytes.size == 0:
            complete(&workspace.completed, queue_pop(&link.outputs))
            write = link.outputs.first
    send_records(link, Span(&workspace.wire[0], size))
    return size


cdef void send_tls_messages(Link* link, Workspace* workspace) noexcept nogil:
    """Send what OpenSSL has made by itself: its part of the handshake, or an alert."""
    cdef size_t size = READ_BYTES_MAX
    while size == READ_BYTES_MAX:
        size = tls_take_output(&link.tls, workspace.wire, READ_BYTES_MAX)
        send_records(link, Span(&workspace.wire[0], size))


cdef void send_records(Link* link, Span records) noexcept nogil:
    """Send encrypted bytes, and keep those that the socket does not take."""
    if records.size > 0 and link.records.size == 0 and link.is_writable and link.error == 0:
        span_skip(&records, sent_size_of(link, send(link.descriptor, records.data, records.size, MSG_NOSIGNAL)))
    if records.size > 0 and link.error == 0:
        output_append(&link.records, records.data, records.size)
        if link.records.failure:
            link.error = ENOBUFS


cdef size_t send_kept_records(Link* link) noexcept nogil:
    cdef size_t offset = link.records_offset
    cdef ssize_t result = send(link.descriptor, link.records.data + offset, link.records.size - offset, MSG_NOSIGNAL)
    cdef size_t size = sent_size_of(link, result)
    link.records_offset += size
    if link.records_offset == link.records.size:
        output_release(&link.records)
        link.records_offset = 0
    return size


cdef void send_end(Link* link, Workspace* workspace) noexcept nogil:
    """Carry out an END: first send the closing notice of TLS, if any, and once that is out, shut down sending."""
    if link.tls.ssl != NULL and not link.has_notified:
        link.has_notified = True
        tls_notify_end(&link.tls)
        send_tls_messages(link, workspace)
        return
    shutdown(link.descriptor, SHUT_WR)         # It fails only if the peer has gone, which a read finds out too.
    complete(&workspace.completed, queue_pop(&link.outputs))
