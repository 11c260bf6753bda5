/* The load of key_value.py: unary gRPC calls to Pynori or to etcd, from callers that each wait for their response.
 *
 *   grpc_load pynori|etcd OPERATION CALLERS SECONDS KEYS ROUTES PORT...
 *
 * The operations are in OPERATIONS. Keys are drawn from KEYS different ones; `fill` puts each of them once, and
 * `fill-namespace` does so for the operations that Pynori serves in a namespace. `transact` requires that two keys
 * exist, and puts both. `list` reads the 100 keys of a prefix. `retry` gives each attempt of a put 250 ms, and repeats
 * it until it succeeds. A call counts only with grpc-status 0, and with a response that is large enough to be right.
 * ROUTES has a digit for each shard: the connection for its keys. With "-" the callers are spread over the connections.
 * Prints the calls, the failures, the seconds, and the median, 99th percentile and maximum of the latency in ms.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "pynori_nghttp2.h"
#include "pynori_shard.h"

#ifndef VALUE_BYTES
#define VALUE_BYTES 100
#endif
#define NAMESPACE "bench"
enum { KEY_BYTES = 16, LIST_KEYS = 100, LIST_DIGITS = 2, CONNECTIONS_MAX = 8, CALLERS_MAX = 1024, LATENCIES_MAX = 1 << 24 };
#define FIELD(name, value) {(const uint8_t *)name, (const uint8_t *)value, strlen(name), strlen(value), 0}

typedef struct {
    uint8_t request[256 + 2 * VALUE_BYTES];
    size_t size, sent, received;
    int connection, is_ok;
    double began;
} Caller;

typedef struct {
    const char *name, *pynori_path, *etcd_path;
    uint8_t *(*write_request)(uint8_t *);
    size_t pynori_response_min, etcd_response_min;
} Operation;

static const Operation *operation;
static void *sessions[CONNECTIONS_MAX], *(*caller_of)(void *, int32_t);
static struct pollfd sockets[CONNECTIONS_MAX];
static Caller callers[CALLERS_MAX];
static const char *path, *routes;
static int connection_count, is_etcd, is_fill, is_retry, running;
static long key_count, next_key, done, failed;
static size_t shard_count;
static double end;
static float latencies[LATENCIES_MAX];

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec * 1e-9;
}

static void require(int holds, const char *what) {
    if (!holds) {
        fprintf(stderr, "grpc_load: %s\n", what);
        exit(1);
    }
}

static ssize_t read_body(void *h2, int32_t id, uint8_t *target, size_t room, uint32_t *flags, void **source, void *user) {
    Caller *caller = *source;
    size_t size = caller->size - caller->sent < room ? caller->size - caller->sent : room;
    memcpy(target, caller->request + caller->sent, size);
    caller->sent += size;
    if (caller->sent == caller->size) *flags |= PYN_H2_DATA_FLAG_EOF;
    return size;
}

static void attempt(Caller *caller) {
    pyn_h2_field fields[] = {
        FIELD(":method", "POST"), FIELD(":scheme", "http"), FIELD(":authority", "localhost"), FIELD(":path", path),
        FIELD("content-type", "application/grpc"), FIELD("te", "trailers"), FIELD("grpc-timeout", "250m"),
    };
    pyn_h2_provider body = {caller, read_body};
    caller->sent = caller->received = caller->is_ok = 0;
    require(pyn_h2_submit_request(sessions[caller->connection], NULL, fields, 6 + is_retry, &body, caller) > 0, "no stream");
}

/* Each of these writes at `at`, and returns the end of what it has written. Sizes are below 16,384. */
static uint8_t *write_field(uint8_t *at, int number, const void *data, size_t size) {
    *at++ = number << 3 | 2;
    if (size > 127) *at++ = 128 | (size & 127);
    *at++ = size > 127 ? size >> 7 : size;
    return mempcpy(at, data, size);
}

static uint8_t *write_key(uint8_t *at, int number, long key) {
    char text[32];
    snprintf(text, sizeof text, "key/%012ld", key);
    return write_field(at, number, text, KEY_BYTES);
}

/* A put has the key as field 1 and the value as field 2 on both sides. */
static uint8_t *write_pair(uint8_t *at, long key) {
    uint32_t value[VALUE_BYTES / 4 + 1];
    for (size_t word = 0; word * 4 < VALUE_BYTES; word++) value[word] = random();
    return write_field(write_key(at, 1, key), 2, value, VALUE_BYTES);
}

static uint8_t *write_put(uint8_t *at) { return write_pair(at, is_fill ? next_key++ : random() % key_count); }

static uint8_t *write_get(uint8_t *at) { return write_key(at, 1, random() % key_count); }

static uint8_t *write_transacted_put(uint8_t *at, long key) {
    uint8_t pair[64 + VALUE_BYTES], request[64 + VALUE_BYTES];
    size_t size = write_pair(pair, key) - pair;
    if (!is_etcd) return write_field(at, 3, pair, size);
    return write_field(at, 2, request, write_field(request, 2, pair, size) - request);
}

static uint8_t *write_exists(uint8_t *at, long key) {
    uint8_t condition[64], *end;
    if (is_etcd) end = mempcpy(write_key(mempcpy(condition, "\x08\x01", 2), 3, key), "\x20\x00", 2); /* version > 0 */
    else end = mempcpy(write_key(condition, 1, key), "\x20\x01", 2);
    return write_field(at, is_etcd ? 1 : 2, condition, end - condition);
}

static uint8_t *write_namespace(uint8_t *at) { return is_etcd ? at : write_field(at, 1, NAMESPACE, strlen(NAMESPACE)); }

static uint8_t *write_transaction(uint8_t *at) {
    long first = random() % key_count, second = (first + 1 + random() % (key_count - 1)) % key_count;
    at = write_exists(write_exists(write_namespace(at), first), second);
    return write_transacted_put(write_transacted_put(at, first), second);
}

static uint8_t *write_namespace_put(uint8_t *at) { return write_transacted_put(write_namespace(at), next_key++); }

static uint8_t *write_list(uint8_t *at) {
    char prefix[32];
    uint8_t scan[64];
    int size = snprintf(prefix, sizeof prefix, "key/%0*ld", 12 - LIST_DIGITS, random() % (key_count / LIST_KEYS));
    if (!is_etcd) return write_field(write_namespace(at), 2, scan, write_field(scan, 1, prefix, size) - scan);
    at = write_field(at, 1, prefix, size);
    prefix[size - 1]++;
    return write_field(at, 2, prefix, size);
}

#define LISTED (LIST_KEYS * (KEY_BYTES + VALUE_BYTES))
#define ETCD_FAILED_TRANSACTION 44 /* the size of a response that has only a header */
static const Operation OPERATIONS[] = {
    {"put", "/norikv.v1.Kv/Put", "/etcdserverpb.KV/Put", write_put, 0, 0},
    {"fill", "/norikv.v1.Kv/Put", "/etcdserverpb.KV/Put", write_put, 0, 0},
    {"retry", "/norikv.v1.Kv/Put", "/etcdserverpb.KV/Put", write_put, 0, 0},
    {"get", "/norikv.v1.Kv/Get", "/etcdserverpb.KV/Range", write_get, VALUE_BYTES, VALUE_BYTES},
    {"fill-namespace", "/norikv.v1.Namespaces/Transact", "/etcdserverpb.KV/Txn", write_namespace_put, 0, 0},
    {"transact", "/norikv.v1.Namespaces/Transact", "/etcdserverpb.KV/Txn", write_transaction, 0, ETCD_FAILED_TRANSACTION},
    {"list", "/norikv.v1.Namespaces/List", "/etcdserverpb.KV/Range", write_list, LISTED, LISTED},
};

static void begin(Caller *caller) {
    uint8_t *message = caller->request + 5;
    caller->began = now();
    if (is_fill ? next_key == key_count : caller->began > end) {
        running--;
        return;
    }
    caller->size = operation->write_request(message) - caller->request;
    caller->request[3] = (caller->size - 5) >> 8;
    caller->request[4] = caller->size - 5;
    caller->connection = *routes == '-' ? (caller - callers) % connection_count
                                        : routes[pyn_shard_of(message + 2, KEY_BYTES, shard_count)] - '0';
    attempt(caller);
}

static int on_header(void *h2, const pyn_h2_frame *frame, const char *name, size_t name_size, const char *value,
                     size_t size, uint8_t flags, void *user) {
    Caller *caller;
    if (!strcmp(name, "grpc-status") && (caller = caller_of(h2, frame->stream_id))) caller->is_ok = !strcmp(value, "0");
    if (!strcmp(name, "grpc-message") && size && !is_retry && !failed) fprintf(stderr, "grpc_load: %s\n", value);
    return 0;
}

static int on_data(void *h2, uint8_t flags, int32_t id, const uint8_t *data, size_t size, void *user) {
    ((Caller *)caller_of(h2, id))->received += size;
    return 0;
}

static int on_close(void *h2, int32_t id, uint32_t code, void *user) {
    Caller *caller = caller_of(h2, id);
    size_t response_min = is_etcd ? operation->etcd_response_min : operation->pynori_response_min;
    int is_ok = caller->is_ok && caller->received > response_min;
    if (is_ok && done < LATENCIES_MAX) latencies[done] = (now() - caller->began) * 1000;
    is_ok ? done++ : failed++;
    if (is_ok || !is_retry) begin(caller);
    else attempt(caller);
    return 0;
}

static void open_connection(int index, int port, void *callbacks, void *options) {
    struct sockaddr_in address = {AF_INET, htons(port), {htonl(INADDR_LOOPBACK)}};
    int one = 1, file = socket(AF_INET, SOCK_STREAM, 0);
    require(!connect(file, (struct sockaddr *)&address, sizeof address), "cannot connect");
    setsockopt(file, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    sockets[index] = (struct pollfd){file, POLLIN, 0};
    pyn_h2_session_client_new2(&sessions[index], callbacks, NULL, options);
    pyn_h2_submit_settings(sessions[index], 0, NULL, 0);
    pyn_h2_session_set_local_window_size(sessions[index], 0, 0, 1 << 30);
}

static void exchange(void) {
    static uint8_t buffer[1 << 20];
    const uint8_t *data;
    for (int index = 0; index < connection_count; index++) {
        ssize_t size = 0, more;
        while (size < (ssize_t)sizeof buffer / 2 && (more = pyn_h2_session_mem_send(sessions[index], &data)) > 0)
            size = (uint8_t *)mempcpy(buffer + size, data, more) - buffer;
        require(!size || write(sockets[index].fd, buffer, size) == size, "cannot write");
    }
    require(poll(sockets, connection_count, 60000) > 0, "no response for a minute");
    for (int index = 0; index < connection_count; index++) {
        if (!sockets[index].revents) continue;
        ssize_t size = read(sockets[index].fd, buffer, sizeof buffer);
        require(size > 0 && pyn_h2_session_mem_recv(sessions[index], buffer, size) == size, "the connection has ended");
    }
}

static int by_value(const void *a, const void *b) { return (*(float *)a > *(float *)b) - (*(float *)a < *(float *)b); }

int main(int count, char **words) {
    void *callbacks, *options;
    require(count > 7 && count <= 7 + CONNECTIONS_MAX && atoi(words[3]) <= CALLERS_MAX, "wrong arguments");
    const char *cause = pyn_h2_load("libnghttp2.so.14");
    require(!cause, cause);
    *(void **)&caller_of = dlsym(dlopen("libnghttp2.so.14", RTLD_NOW), "nghttp2_session_get_stream_user_data");
    for (size_t at = 0; at < sizeof OPERATIONS / sizeof *OPERATIONS; at++)
        if (!strcmp(words[2], OPERATIONS[at].name)) operation = &OPERATIONS[at];
    require(operation != NULL, "unknown operation");
    is_etcd = !strcmp(words[1], "etcd"), is_fill = !strncmp(words[2], "fill", 4), is_retry = !strcmp(words[2], "retry");
    path = is_etcd ? operation->etcd_path : operation->pynori_path;
    key_count = atol(words[5]), routes = words[6], shard_count = strlen(routes), connection_count = count - 7;
    pyn_h2_option_new(&options);
    pyn_h2_option_set_no_closed_streams(options, 1);
    pyn_h2_session_callbacks_new(&callbacks);
    pyn_h2_session_callbacks_set_on_header_callback(callbacks, on_header);
    pyn_h2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, on_data);
    pyn_h2_session_callbacks_set_on_stream_close_callback(callbacks, on_close);
    for (int index = 0; index < connection_count; index++) open_connection(index, atoi(words[7 + index]), callbacks, options);
    srandom(getpid());
    double began = now();
    end = began + atof(words[4]);
    running = atoi(words[3]);
    for (int index = 0, all = running; index < all; index++) begin(&callers[index]);
    while (running) exchange();
    double seconds = now() - began;
    long kept = done < LATENCIES_MAX ? done : LATENCIES_MAX;
    require(kept > 0, "no call has succeeded");
    qsort(latencies, kept, sizeof *latencies, by_value);
    printf("%ld %ld %f %f %f %f\n", done, failed, seconds, latencies[kept / 2], latencies[kept * 99 / 100], latencies[kept - 1]);
    return 0;
}
