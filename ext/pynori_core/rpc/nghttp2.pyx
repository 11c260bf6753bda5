"""Declarations of the functions of libnghttp2, the HTTP/2 library, and two helpers for calling them.

The library is not linked, but loaded at run time, and include/pynori_nghttp2.h looks its functions up. They may be
called only after `load_library` (session.pyx). Their names have `pyn_h2_` in place of `nghttp2_`.
"""

cdef extern from "pynori_nghttp2.h":
    enum:
        PYN_H2_ERR_DEFERRED
        PYN_H2_ERR_TEMPORAL_CALLBACK_FAILURE
        PYN_H2_DATA
        PYN_H2_HEADERS
        PYN_H2_GOAWAY
        PYN_H2_FLAG_END_STREAM
        PYN_H2_DATA_FLAG_EOF
        PYN_H2_DATA_FLAG_NO_END_STREAM
        PYN_H2_SETTINGS_ENABLE_PUSH
        PYN_H2_SETTINGS_MAX_CONCURRENT_STREAMS
        PYN_H2_SETTINGS_INITIAL_WINDOW_SIZE
        PYN_H2_SETTINGS_MAX_HEADER_LIST_SIZE

    ctypedef struct pyn_h2_frame:
        int32_t stream_id
        uint8_t type
        uint8_t flags

    ctypedef struct pyn_h2_field:
        const uint8_t* name
        const uint8_t* value
        size_t namelen
        size_t valuelen
        uint8_t flags

    ctypedef struct pyn_h2_setting:
        int32_t settings_id
        uint32_t value

    ctypedef struct pyn_h2_provider:
        void* source
        void* read_callback

    const char* pyn_h2_load(const char* path)
    const char* pyn_h2_strerror(int code)
    int pyn_h2_option_new(void** option)
    void pyn_h2_option_set_no_auto_window_update(void* option, int value)
    void pyn_h2_option_set_no_closed_streams(void* option, int value)
    void (*pyn_h2_option_set_stream_reset_rate_limit)(void* option, uint64_t burst, uint64_t rate) noexcept
    int pyn_h2_session_callbacks_new(void** callbacks)
    void pyn_h2_session_callbacks_set_on_begin_headers_callback(void* callbacks, void* callback)
    void pyn_h2_session_callbacks_set_on_header_callback(void* callbacks, void* callback)
    void pyn_h2_session_callbacks_set_on_data_chunk_recv_callback(void* callbacks, void* callback)
    void pyn_h2_session_callbacks_set_on_frame_recv_callback(void* callbacks, void* callback)
    void pyn_h2_session_callbacks_set_on_frame_send_callback(void* callbacks, void* callback)
    void pyn_h2_session_callbacks_set_on_stream_close_callback(void* callbacks, void* callback)
    int pyn_h2_session_server_new2(void** session, void* callbacks, void* user, void* option)
    int pyn_h2_session_client_new2(void** session, void* callbacks, void* user, void* option)
    void pyn_h2_session_del(void* session)
    # -902 is NGHTTP2_ERR_CALLBACK_FAILURE, which a callback returns with its exception.
    ssize_t pyn_h2_session_mem_recv(void* session, const uint8_t* data, size_t size) except? -902
    ssize_t pyn_h2_session_mem_send(void* session, const uint8_t** data) except? -902
    int pyn_h2_session_want_read(void* session)
    int pyn_h2_session_want_write(void* session)
    int pyn_h2_session_resume_data(void* session, int32_t stream_id)
    int pyn_h2_session_consume_connection(void* session, size_t size)
    int pyn_h2_session_consume_stream(void* session, int32_t stream_id, size_t size)
    int pyn_h2_session_set_local_window_size(void* session, uint8_t flags, int32_t stream_id, int32_t size)
    int32_t pyn_h2_session_get_last_proc_stream_id(void* session)
    int pyn_h2_submit_settings(void* session, uint8_t flags, const pyn_h2_setting* settings, size_t count)
    int32_t pyn_h2_submit_request(
        void* session, void* priority, const pyn_h2_field* fields, size_t count, const pyn_h2_provider* body,
        void* user)
    int pyn_h2_submit_response(
        void* session, int32_t stream_id, const pyn_h2_field* fields, size_t count, const pyn_h2_provider* body)
    int pyn_h2_submit_trailer(void* session, int32_t stream_id, const pyn_h2_field* fields, size_t count)
    int pyn_h2_submit_rst_stream(void* session, uint8_t flags, int32_t stream_id, uint32_t code)
    int pyn_h2_submit_ping(void* session, uint8_t flags, const uint8_t* data)
    int pyn_h2_submit_shutdown_notice(void* session)
    int pyn_h2_submit_goaway(
        void* session, uint8_t flags, int32_t last_stream_id, uint32_t code, const uint8_t* data, size_t size)

cdef enum:
    FIELDS_MAX = 12  # that one header block of ours has


cdef int checked(int result) except -1:
    if result < 0:
        raise ConnectionError(pyn_h2_strerror(result).decode("ascii"))
    return result


cdef Py_ssize_t list_fields(pyn_h2_field* fields, tuple pairs) except -1:
    """Fill `fields` with pointers into the (name, value) pairs, which libnghttp2 copies. Return their number."""
    cdef Py_ssize_t count = 0
    cdef bytes name, value
    if len(pairs) > FIELDS_MAX:
        raise ValueError(f"a header block must have at most {<int>FIELDS_MAX} fields, got {len(pairs)}")
    for name, value in pairs:
        fields[count] = pyn_h2_field(name, value, len(name), len(value), 0)
        count += 1
    return count
