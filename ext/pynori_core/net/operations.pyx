"""The structs that the event loop and the pollers exchange.

An `Operation` is a request to a poller, such as a read or a write. A `Link` is the state that a poller keeps for one
connection, with its unfinished operations.

An operation belongs to the loop until it is submitted, and again when it comes back complete. A link belongs to one
poller from its ATTACH until its DETACH is complete. So neither needs a lock. A link keeps its unfinished operations
when it changes pollers, and the next one goes on with them.
"""

from pynori_core.base cimport Output

cdef enum:
    READ_BYTES_MAX = 262144
    SMALL_INPUT_BYTES = 1024           # Most requests fit, and need no memory that one thread takes and another frees.
    PLAIN_BYTES_MAX = READ_BYTES_MAX + 4 * RECORD_BYTES        # One read may also complete records of earlier ones.

cdef enum OperationKind:
    ATTACH                             # Watch the link. This is the only kind that does not come back.
    DETACH                             # Send what the socket takes at once, and let the link go.
    READ                               # Complete with the next bytes, or with none at the peer's end.
    HANDSHAKE                          # Begin TLS, and complete with the peer's certificate.
    WRITE                              # Send bytes.
    END                                # Tell the peer that nothing follows, and discard all that it still sends.

cdef struct Operation:
    Operation* next
    Link* link
    OperationKind kind
    int error                          # the errno of a failed connection; 0: none
    bint is_awaited                    # Its completion has to wake the loop.
    Span bytes                         # what is left to send; the first bytes of a handshake; the result of an input
    char* memory                       # what the poller has allocated for `bytes`, or NULL; the loop frees it
    const char* refusal                # why a handshake has failed, as a static string; NULL: it has not

    # The rest is for WRITE.
    void* source                       # the Python object that holds the bytes; the loop has a reference to it
    size_t counted_size                # what the loop counts as unsent
    Coding coding                      # that `bytes` still have to get
    Span before_size                   # With a coding, these two and the compressed size in digits precede the bytes.
    Span after_size

cdef struct OperationQueue:
    Operation* first
    Operation* last

cdef struct Link:
    void* owner                        # the Socket, which only the loop looks at
    int descriptor
    int error                          # the errno that has ended the connection; 0: none
    Link* next_ready
    bint is_listed                     # It is in one of its poller's lists of links with work.
    bint is_readable                   # These two hold from an event until a call would block.
    bint is_writable
    bint hides_input                   # A short read does not prove that no more is there, as before the peer's end.
    bint discards_input                # An END was submitted.
    bint peer_has_ended
    Operation* input                   # the unfinished READ or HANDSHAKE, or NULL
    Operation* detach                  # the unfinished DETACH, or NULL
    OperationQueue outputs             # the unfinished WRITE and END operations

    const TlsSettings* tls_settings    # set by the loop before it submits a HANDSHAKE
    TlsSession tls
    size_t handshake_size              # bytes that the peer has sent in its handshake
    bint has_buffered_input            # OpenSSL may hold records that came with the end of the handshake.
    bint has_notified                  # The notice that ends TLS was made.
    Output records                     # encrypted bytes that the socket has not taken
    size_t records_offset              # of the first of them that is unsent
    char small_input[SMALL_INPUT_BYTES]        # holds the result of a READ, and is the loop's until the next READ

cdef struct Completions:               # operations on their way back to the loop
    OperationQueue queue
    size_t size                        # bytes that they hold
    bint is_awaited                    # One of them has to wake the loop.

cdef struct Workspace:                 # what a poller lends to the link that it serves
    Completions completed
    Compressor compressor
    size_t read_size                   # the most that one read takes from a socket
    char wire[READ_BYTES_MAX]          # bytes as the socket gives or takes them
    char plain[PLAIN_BYTES_MAX]        # decrypted bytes


cdef inline void queue_add(OperationQueue* queue, Operation* operation) noexcept nogil:
    operation.next = NULL
    if queue.first == NULL:
        queue.first = operation
    else:
        queue.last.next = operation
    queue.last = operation


cdef inline Operation* queue_pop(OperationQueue* queue) noexcept nogil:
    """Remove and return the first operation, or NULL if there is none."""
    cdef Operation* operation = queue.first
    if operation != NULL:
        queue.first = operation.next
    return operation


cdef inline void queue_move(OperationQueue* target, OperationQueue* source) noexcept nogil:
    """Append all operations of `source` to `target`."""
    if source.first == NULL:
        return
    if target.first == NULL:
        target.first = source.first
    else:
        target.last.next = source.first
    target.last = source.last
    source.first = NULL


cdef inline void complete(Completions* completions, Operation* operation) noexcept nogil:
    queue_add(&completions.queue, operation)
    completions.size += operation.counted_size + operation.bytes.size
    completions.is_awaited |= operation.is_awaited


cdef inline void completions_move(Completions* target, Completions* source) noexcept nogil:
    queue_move(&target.queue, &source.queue)
    target.size += source.size
    target.is_awaited |= source.is_awaited
    source.size = 0
    source.is_awaited = False
