/* The part of libnghttp2's binary interface that pynori_core.rpc uses, looked up at run time.
 *
 * So the build needs neither its headers nor the library, and only a process that speaks gRPC loads it. The interface
 * is that of libnghttp2.so.14. tests/rpc/test_library.py compiles these declarations beside the library's own.
 */
#ifndef PYNORI_NGHTTP2_H
#define PYNORI_NGHTTP2_H

#include <dlfcn.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

enum {
    PYN_H2_ERR_DEFERRED = -508,
    PYN_H2_ERR_TEMPORAL_CALLBACK_FAILURE = -521,
    PYN_H2_ERR_CALLBACK_FAILURE = -902,
    PYN_H2_DATA = 0,
    PYN_H2_HEADERS = 1,
    PYN_H2_GOAWAY = 7,
    PYN_H2_FLAG_END_STREAM = 1,
    PYN_H2_DATA_FLAG_EOF = 1,
    PYN_H2_DATA_FLAG_NO_END_STREAM = 2,
    PYN_H2_SETTINGS_ENABLE_PUSH = 2,
    PYN_H2_SETTINGS_MAX_CONCURRENT_STREAMS = 3,
    PYN_H2_SETTINGS_INITIAL_WINDOW_SIZE = 4,
    PYN_H2_SETTINGS_MAX_HEADER_LIST_SIZE = 6,
};

/* Every frame begins with this. */
typedef struct {
    size_t length;
    int32_t stream_id;
    uint8_t type;
    uint8_t flags;
} pyn_h2_frame;

typedef struct {
    const uint8_t *name;
    const uint8_t *value;
    size_t namelen;
    size_t valuelen;
    uint8_t flags;
} pyn_h2_field;

typedef struct {
    int32_t settings_id;
    uint32_t value;
} pyn_h2_setting;

typedef struct {
    void *source;
    void *read_callback;
} pyn_h2_provider;

/* Result, name without `nghttp2_`, parameters. Sessions, options, sets of callbacks and callbacks are `void *`. */
#define PYN_H2_FUNCTIONS(X)                                                                                            \
    X(const char *, strerror, (int))                                                                                   \
    X(int, option_new, (void **))                                                                                      \
    X(void, option_set_no_auto_window_update, (void *, int))                                                           \
    X(void, option_set_no_closed_streams, (void *, int))                                                               \
    X(int, session_callbacks_new, (void **))                                                                           \
    X(void, session_callbacks_set_on_begin_headers_callback, (void *, void *))                                         \
    X(void, session_callbacks_set_on_header_callback, (void *, void *))                                                \
    X(void, session_callbacks_set_on_data_chunk_recv_callback, (void *, void *))                                       \
    X(void, session_callbacks_set_on_frame_recv_callback, (void *, void *))                                            \
    X(void, session_callbacks_set_on_frame_send_callback, (void *, void *))                                            \
    X(void, session_callbacks_set_on_stream_close_callback, (void *, void *))                                          \
    X(int, session_server_new2, (void **, void *, void *, void *))                                                     \
    X(int, session_client_new2, (void **, void *, void *, void *))                                                     \
    X(void, session_del, (void *))                                                                                     \
    X(ssize_t, session_mem_recv, (void *, const uint8_t *, size_t))                                                    \
    X(ssize_t, session_mem_send, (void *, const uint8_t **))                                                           \
    X(int, session_want_read, (void *))                                                                                \
    X(int, session_want_write, (void *))                                                                               \
    X(int, session_resume_data, (void *, int32_t))                                                                     \
    X(int, session_consume_connection, (void *, size_t))                                                               \
    X(int, session_consume_stream, (void *, int32_t, size_t))                                                          \
    X(int, session_set_local_window_size, (void *, uint8_t, int32_t, int32_t))                                         \
    X(int32_t, session_get_last_proc_stream_id, (void *))                                                              \
    X(int, submit_settings, (void *, uint8_t, const pyn_h2_setting *, size_t))                                         \
    X(int32_t, submit_request, (void *, void *, const pyn_h2_field *, size_t, const pyn_h2_provider *, void *))        \
    X(int, submit_response, (void *, int32_t, const pyn_h2_field *, size_t, const pyn_h2_provider *))                  \
    X(int, submit_trailer, (void *, int32_t, const pyn_h2_field *, size_t))                                            \
    X(int, submit_rst_stream, (void *, uint8_t, int32_t, uint32_t))                                                    \
    X(int, submit_ping, (void *, uint8_t, const uint8_t *))                                                            \
    X(int, submit_shutdown_notice, (void *))                                                                           \
    X(int, submit_goaway, (void *, uint8_t, int32_t, uint32_t, const uint8_t *, size_t))

#define PYN_H2_DECLARE(result, name, parameters) static result(*pyn_h2_##name) parameters;
PYN_H2_FUNCTIONS(PYN_H2_DECLARE)
/* NULL before version 1.57. */
PYN_H2_DECLARE(void, option_set_stream_reset_rate_limit, (void *, uint64_t, uint64_t))

#define PYN_H2_LOOK_UP(name) (*(void **)&pyn_h2_##name = dlsym(library, "nghttp2_" #name))
#define PYN_H2_REQUIRE(result, name, parameters)                                                                       \
    if (!PYN_H2_LOOK_UP(name)) return "it lacks the function nghttp2_" #name;

/* Returns NULL, or why the file cannot be used. The library stays loaded. */
static const char *pyn_h2_load(const char *path) {
    void *library = dlopen(path, RTLD_NOW | RTLD_LOCAL);
    if (!library) return dlerror();
    PYN_H2_FUNCTIONS(PYN_H2_REQUIRE)
    PYN_H2_LOOK_UP(option_set_stream_reset_rate_limit);
    return NULL;
}

#endif
