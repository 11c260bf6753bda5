"""The server's side of TLS on buffers in memory, by the functions of an OpenSSL that Python has loaded.

The functions are called by their addresses, so the build needs no headers. OpenSSL keeps a queue of errors for each
thread, which the loop's thread shares with the package `cryptography`. It must be empty before each call whose failure
is examined, and is left empty afterwards.
"""

cimport cython
from libc.stdint cimport uint8_t, uint16_t, uintptr_t
from libc.string cimport memcmp

cdef enum:
    RECORD_BYTES = 16384               # the most that one record holds, and the most that OpenSSL gets at once
    RECORD_HEADER_BYTES = 5            # The last two are the size of the rest.
    # Of the records of one read, so many may hold no data. A key update has 27 bytes and costs as much as a request.
    EMPTY_RECORDS_MAX = 16
    EMPTY_RECORD_DATA_BYTES = 512      # So much data in that read allows one more.
    CERTIFICATE_BYTES_MAX = 131072     # OpenSSL accepts no more than 100 KB for all certificates of a peer

cdef enum:                             # the values of OpenSSL's constants
    SSL_VERIFY_PEER = 1
    SSL_ERROR_WANT_READ = 2
    SSL_ERROR_ZERO_RETURN = 6
    SSL_TLSEXT_ERR_OK = 0
    SSL_TLSEXT_ERR_NOACK = 3

cdef enum TlsOutcome:
    TLS_DONE, TLS_NEEDS_INPUT, TLS_PEER_HAS_ENDED, TLS_FAILED

ctypedef void* (*Create)(void* source) noexcept nogil
ctypedef void (*Action)(void* target) noexcept nogil
ctypedef int (*Step)(void* ssl) noexcept nogil
ctypedef int (*Read)(void* source, void* buffer, int capacity) noexcept nogil
ctypedef int (*Write)(void* target, const void* data, int size) noexcept nogil
ctypedef int (*VerifyCallback)(int is_trusted, void* store) noexcept nogil
ctypedef int (*ProtocolCallback)(void* ssl, const uint8_t** chosen, uint8_t* chosen_size, const uint8_t* offers,
                                 unsigned int offers_size, void* argument) noexcept nogil

cdef struct OpenSsl:                   # in the order of OPENSSL_FUNCTIONS
    void (*set_verify)(void* context, int mode, VerifyCallback callback) noexcept nogil
    void (*set_protocol_callback)(void* context, ProtocolCallback callback, void* argument) noexcept nogil
    Create ssl_create
    Action ssl_free
    void (*set_buffers)(void* ssl, void* incoming, void* outgoing) noexcept nogil
    Action set_accept_state
    Step shake_hands
    Read ssl_read
    Write ssl_write
    Step ssl_shutdown
    int (*error_kind)(void* ssl, int result) noexcept nogil
    Create peer_certificate
    int (*encode_certificate)(void* buffer, void* certificate) noexcept nogil
    Action certificate_free
    void* (*memory_method)() noexcept nogil
    Create buffer_create
    Step buffer_free
    Read buffer_read
    Write buffer_write
    unsigned long (*first_error)() noexcept nogil
    const char* (*error_reason)(unsigned long error) noexcept nogil
    void (*clear_errors)() noexcept nogil

cdef tuple OPENSSL_FUNCTIONS = (
    "SSL_CTX_set_verify", "SSL_CTX_set_alpn_select_cb", "SSL_new", "SSL_free", "SSL_set_bio", "SSL_set_accept_state",
    "SSL_do_handshake", "SSL_read", "SSL_write", "SSL_shutdown", "SSL_get_error", "SSL_get_peer_certificate",
    "i2d_X509_bio", "X509_free", "BIO_s_mem", "BIO_new", "BIO_free", "BIO_read", "BIO_write", "ERR_get_error",
    "ERR_reason_error_string", "ERR_clear_error",
)

cdef struct TlsSettings:
    OpenSsl library
    void* context                      # an SSL_CTX
    Span protocol                      # the one to choose by ALPN if the peer offers it
    size_t handshake_size_max          # bytes that a peer may send in its handshake

cdef struct TlsSession:
    const OpenSsl* library
    void* ssl                          # NULL: the connection is plain
    void* incoming                     # two buffers in memory, which `ssl` owns
    void* outgoing
    size_t header_size                 # bytes that have arrived of the header of the peer's present record
    size_t record_size_left            # bytes that are missing of the rest of it


@cython.final
cdef class TlsContext:
    """An SSL_CTX that asks for a client certificate, and accepts any one whose key the client has.

    `owner` keeps the SSL_CTX at `address` alive, and `find_function` returns the address of one of OpenSSL's functions.
    `protocol` is chosen by ALPN if the client offers it.
    """
    cdef TlsSettings settings
    cdef object owner
    cdef bytes protocol

    def __cinit__(self, owner, uintptr_t address, find_function, bytes protocol not None, size_t handshake_size_max):
        cdef uintptr_t* functions = <uintptr_t*>&self.settings.library
        cdef size_t index
        assert len(OPENSSL_FUNCTIONS) * sizeof(uintptr_t) == sizeof(OpenSsl)
        for index, name in enumerate(OPENSSL_FUNCTIONS):
            functions[index] = find_function(name)
        self.owner = owner
        self.protocol = protocol
        self.settings.context = <void*>address
        self.settings.protocol = span_of(protocol)
        self.settings.handshake_size_max = handshake_size_max
        self.settings.library.set_verify(self.settings.context, SSL_VERIFY_PEER, accept_any_certificate)
        if protocol:
            self.settings.library.set_protocol_callback(self.settings.context, choose_protocol, &self.settings.protocol)


cdef int accept_any_certificate(int is_trusted, void* store) noexcept nogil:
    """The server decides about the certificate after the handshake, when it can tell the client why it refuses."""
    return True


cdef int choose_protocol(void* ssl, const uint8_t** chosen, uint8_t* chosen_size, const uint8_t* offers,
                         unsigned int offers_size, void* argument) noexcept nogil:
    """Look for the server's protocol among the offers, each of which follows its length in one byte."""
    cdef const Span* protocol = <Span*>argument
    cdef size_t offset = 0
    while offset + 1 + protocol.size <= offers_size:
        if offers[offset] == protocol.size and memcmp(offers + offset + 1, protocol.data, protocol.size) == 0:
            chosen[0] = offers + offset + 1
            chosen_size[0] = offers[offset]
            return SSL_TLSEXT_ERR_OK
        offset += 1 + offers[offset]
    return SSL_TLSEXT_ERR_NOACK


cdef bint tls_open(TlsSession* session, const TlsSettings* settings) noexcept nogil:
    """Begin a session. Return False if there is no memory for it."""
    cdef const OpenSsl* library = &settings.library
    session.library = library
    session.incoming = library.buffer_create(library.memory_method())
    session.outgoing = library.buffer_create(library.memory_method())
    if session.incoming != NULL and session.outgoing != NULL:
        session.ssl = library.ssl_create(settings.context)
    if session.ssl == NULL:
        library.buffer_free(session.incoming)
        library.buffer_free(session.outgoing)
        library.clear_errors()
        return False
    library.set_buffers(session.ssl, session.incoming, session.outgoing)
    library.set_accept_state(session.ssl)
    return True


cdef void tls_release(TlsSession* session) noexcept nogil:
    if session.ssl != NULL:
        session.library.ssl_free(session.ssl)
        session.ssl = NULL


cdef size_t tls_scan(TlsSession* session, Span* piece, size_t record_count_max) noexcept nogil:
    """Follow the peer's records through a piece, and cut it short after so many. Return how many begin in it."""
    cdef size_t offset = 0
    cdef size_t record_count = 0
    cdef size_t size
    while offset < piece.size and (session.header_size > 0 or record_count < record_count_max):
        if session.header_size == 0:
            record_count += 1
        if session.header_size < RECORD_HEADER_BYTES:
            session.record_size_left = <uint16_t>(session.record_size_left << 8 | <uint8_t>piece.data[offset])
            session.header_size += 1
            offset += 1
        if session.header_size == RECORD_HEADER_BYTES:
            size = min(session.record_size_left, piece.size - offset)
            session.record_size_left -= size
            offset += size
            if session.record_size_left == 0:
                session.header_size = 0
    piece.size = offset
    return record_count


cdef ssize_t tls_feed(TlsSession* session, Span* received, size_t record_count_max) noexcept nogil:
    """Give OpenSSL the next piece of what has arrived. Its buffer never shrinks, so the piece is small.

    Return the number of records that begin in the piece, or -1 if there is no memory for it.
    """
    cdef Span piece = Span(received.data, min(received.size, <size_t>RECORD_BYTES))
    cdef size_t record_count = tls_scan(session, &piece, record_count_max)
    if piece.size > 0 and session.library.buffer_write(session.incoming, piece.data, <int>piece.size) <= 0:
        session.library.clear_errors()
        return -1
    span_skip(received, piece.size)
    return record_count


cdef size_t tls_take_output(TlsSession* session, char* buffer, size_t capacity) noexcept nogil:
    """Move the bytes that are meant for the peer into a buffer, and return how many they are."""
    return max(session.library.buffer_read(session.outgoing, buffer, <int>capacity), 0)


cdef TlsOutcome tls_outcome(TlsSession* session, int result, const char** reason) noexcept nogil:
    """Classify a call that has not succeeded. After a failure, `reason` is a static string that names the cause."""
    cdef int kind = session.library.error_kind(session.ssl, result)
    if kind == SSL_ERROR_WANT_READ:
        return TLS_NEEDS_INPUT
    reason[0] = session.library.error_reason(session.library.first_error())
    if reason[0] == NULL:
        reason[0] = "the peer has broken it off"
    session.library.clear_errors()
    return TLS_PEER_HAS_ENDED if kind == SSL_ERROR_ZERO_RETURN else TLS_FAILED


cdef TlsOutcome tls_shake_hands(TlsSession* session, const char** reason) noexcept nogil:
    cdef TlsOutcome outcome = TLS_DONE
    cdef int result
    session.library.clear_errors()
    result = session.library.shake_hands(session.ssl)
    if result != 1:
        outcome = tls_outcome(session, result, reason)
    session.library.clear_errors()     # The check of a certificate may leave some, although it is accepted.
    return outcome


cdef ssize_t tls_certificate(TlsSession* session, char* buffer) noexcept nogil:
    """Write the peer's certificate as DER into CERTIFICATE_BYTES_MAX. Return its size, 0 for none, or -1."""
    cdef const OpenSsl* library = session.library
    cdef void* certificate = library.peer_certificate(session.ssl)
    cdef void* encoded
    cdef ssize_t size = -1
    if certificate == NULL:
        return 0
    encoded = library.buffer_create(library.memory_method())
    if encoded != NULL and library.encode_certificate(encoded, certificate) == 1:
        size = library.buffer_read(encoded, buffer, CERTIFICATE_BYTES_MAX)
    library.buffer_free(encoded)
    library.certificate_free(certificate)
    library.clear_errors()
    return size


cdef TlsOutcome tls_decrypt(TlsSession* session, Span received, char* buffer, size_t capacity,
                            size_t* size) noexcept nogil:
    """Decrypt all whole records into a buffer, and set `size` to the number of bytes that they held."""
    cdef TlsOutcome outcome
    cdef const char* reason
    cdef int result
    cdef ssize_t record_count
    cdef ssize_t empty_count = 0
    size[0] = 0
    session.library.clear_errors()
    while True:
        record_count = tls_feed(session, &received, EMPTY_RECORDS_MAX)
        if record_count < 0:
            return TLS_FAILED
        empty_count += record_count
        while True:
            if size[0] + RECORD_BYTES > capacity:
                return TLS_FAILED
            result = session.library.ssl_read(session.ssl, buffer + size[0], RECORD_BYTES)
            if result <= 0:
                break
            size[0] += result
            empty_count -= 1
        outcome = tls_outcome(session, result, &reason)
        if empty_count > EMPTY_RECORDS_MAX + <ssize_t>(size[0] // EMPTY_RECORD_DATA_BYTES):
            return TLS_FAILED
        if outcome != TLS_NEEDS_INPUT or received.size == 0:
            return outcome


cdef bint tls_encrypt(TlsSession* session, Span* plain) noexcept nogil:
    """Make one record of the first bytes. This fails if the peer has begun a message of TLS and not finished it."""
    cdef int written = session.library.ssl_write(session.ssl, plain.data, <int>min(plain.size, <size_t>RECORD_BYTES))
    if written <= 0:
        session.library.clear_errors()
        return False
    span_skip(plain, written)
    return True


cdef void tls_notify_end(TlsSession* session) noexcept nogil:
    """Make the notice that ends this direction. The peer's own notice is not awaited."""
    session.library.ssl_shutdown(session.ssl)
    session.library.clear_errors()
