/* A load generator that sends recorded requests over HTTP/1.1 or MongoDB's protocol, and costs the same for both.
 *
 *     replay http|mongodb PORT FILE CONNECTIONS SECONDS RATE FIRST
 *
 * FILE holds operations: each request has a 32-bit size before it, whose highest bit says that the next request belongs
 * to the same operation. They are sent in turn, beginning with number FIRST. With RATE 0 every connection sends again as
 * soon as it has its response. Otherwise operations are due at that rate, and latency counts from when they were due.
 * The word SERIALOFOPERATION in a request is replaced with the digits of a number that no other operation gets.
 * With PEM_FILE defined at its compilation, it speaks TLS and shows the certificate in that file.
 * It prints an empty line when it is connected, and begins when its input ends. So handshakes need not be measured.
 * Then it prints: operations, seconds, and the mean, median, 99th and 99.9th percentile of latency in milliseconds.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>
#ifdef PEM_FILE
#include <openssl/ssl.h>
#endif

enum { RESPONSE_MAX = 4 << 20, SAMPLES_MAX = 20 << 20, CONNECTIONS_MAX = 256, SIZE_MASK = 0x7fffffff, PATIENCE_S = 60 };

typedef struct {
    int socket;
    void *tls;
    const char *request; /* the one in flight, at its size */
    double due;
    unsigned long long serial; /* of the operation in flight */
    size_t received;
    char *response;
} Connection;

static Connection connections[CONNECTIONS_MAX], *idle[CONNECTIONS_MAX];
static const char **operations;
static size_t operation_count;
static const char SERIAL[] = "SERIALOFOPERATION";
static int has_serials;
static unsigned long long last_serial; /* begins at the time in units of 100 ns, so that runs do not overlap */

static void fail(const char *what, const char *data, size_t size) {
    fprintf(stderr, "%s: %.*s\n", what, size < 600 ? (int)size : 600, data);
    exit(1);
}

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

#ifdef PEM_FILE
static void begin_connection(Connection *connection) {
    static SSL_CTX *context;
    if (!context) {
        context = SSL_CTX_new(TLS_client_method());
        SSL_CTX_clear_mode(context, SSL_MODE_AUTO_RETRY); /* A session ticket must not make a read wait. */
        SSL_CTX_use_certificate_chain_file(context, PEM_FILE);
        SSL_CTX_use_PrivateKey_file(context, PEM_FILE, SSL_FILETYPE_PEM);
    }
    connection->tls = SSL_new(context);
    SSL_set_fd(connection->tls, connection->socket);
    if (SSL_connect(connection->tls) != 1) fail("the handshake failed", "", 0);
}

static ssize_t send_bytes(Connection *connection, const char *bytes, size_t size) {
    return SSL_write(connection->tls, bytes, size);
}

/* Return the number of bytes of one record, which may be 0, or -1 at the end of the connection. */
static ssize_t receive_bytes(Connection *connection, char *buffer, size_t capacity) {
    int size = SSL_read(connection->tls, buffer, capacity);
    return size > 0 ? size : SSL_get_error(connection->tls, size) == SSL_ERROR_WANT_READ ? 0 : -1;
}
#else
static void begin_connection(Connection *connection) { (void)connection; }

static ssize_t send_bytes(Connection *connection, const char *bytes, size_t size) {
    return write(connection->socket, bytes, size);
}

static ssize_t receive_bytes(Connection *connection, char *buffer, size_t capacity) {
    ssize_t size = read(connection->socket, buffer, capacity);
    return size > 0 ? size : -1;
}
#endif

static uint32_t word(const char *at) {
    uint32_t value;
    memcpy(&value, at, 4);
    return value;
}

static const char *after(const char *request) { return request + 4 + (word(request) & SIZE_MASK); }

static void read_operations(const char *path) {
    FILE *file = fopen(path, "rb");
    if (!file || fseek(file, 0, SEEK_END)) fail("cannot read", path, strlen(path));
    size_t size = ftell(file);
    char *data = malloc(size);
    rewind(file);
    if (fread(data, 1, size, file) != size) fail("cannot read", path, strlen(path));
    operations = malloc(size / 4 * sizeof *operations);
    has_serials = memmem(data, size, SERIAL, strlen(SERIAL)) != NULL;
    int continues = 0;
    for (const char *at = data; at < data + size; continues = word(at) >> 31, at = after(at))
        if (!continues) operations[operation_count++] = at;
}

/* Return a copy of a request's bytes with the serial number filled in. It is kept in the idle response buffer. */
static const char *with_serial(Connection *connection, const char *bytes, size_t size) {
    if (size > RESPONSE_MAX) fail("a request is too large", bytes, size);
    char digits[32], *copy = memcpy(connection->response, bytes, size);
    snprintf(digits, sizeof digits, "%017llu", connection->serial);
    for (char *at = copy; (at = memmem(at, copy + size - at, SERIAL, strlen(SERIAL)));)
        memcpy(at, digits, strlen(SERIAL));
    return copy;
}

static void send_request(Connection *connection, const char *request) {
    ssize_t size = word(request) & SIZE_MASK;
    connection->request = request;
    connection->received = 0;
    const char *bytes = has_serials ? with_serial(connection, request + 4, size) : request + 4;
    if (send_bytes(connection, bytes, size) != size) fail("cannot send", bytes, size);
}

static void begin_operation(Connection *connection, size_t number, double due) {
    connection->due = due;
    connection->serial = ++last_serial;
    send_request(connection, operations[number % operation_count]);
}

static int is_whole_http(const char *request, const char *data, size_t size) {
    const char *body = memmem(data, size, "\r\n\r\n", 4);
    if (!body) return 0;
    if (data[9] != '2' && memcmp(data + 9, "304", 3)) fail("a request failed", data, size);
    if (!memcmp(request, "HEAD ", 5)) return 1;
    const char *length = memmem(data, body - data, "\r\nContent-Length:", 17);
    if (length) return data + size >= body + 4 + atol(length + 17);
    return !memmem(data, body - data, "chunked", 7) || !memcmp(data + size - 7, "\r\n0\r\n\r\n", 7);
}

static int is_whole_mongodb(const char *request, const char *data, size_t size) {
    static const char ok[] = "\x01ok\0\0\0\0\0\0\0\xf0\x3f"; /* the last field of a good response */
    if (size < 4 || size < word(data)) return 0;
    if (memcmp(data + size - sizeof ok, ok, sizeof ok) || (size < 1024 && memmem(data, size, "Error", 5)))
        fail("a request failed", data + 21, size - 21);
    return 1;
}

static int connect_all(int port, int count) {
    int poller = epoll_create1(0), yes = 1;
    struct sockaddr_in address = {AF_INET, htons(port), {htonl(INADDR_LOOPBACK)}};
    for (int index = 0; index < count; index++) {
        Connection *each = idle[index] = &connections[index];
        *each = (Connection){.socket = socket(AF_INET, SOCK_STREAM, 0), .response = malloc(RESPONSE_MAX)};
        setsockopt(each->socket, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
        if (connect(each->socket, (struct sockaddr *)&address, sizeof address)) fail("cannot connect", "", 0);
        begin_connection(each);
        epoll_ctl(poller, EPOLL_CTL_ADD, each->socket, &(struct epoll_event){EPOLLIN, {.ptr = each}});
    }
    return poller;
}

static int by_value(const void *left, const void *right) {
    return (*(const float *)left > *(const float *)right) - (*(const float *)left < *(const float *)right);
}

int main(int count, char **arguments) {
    if (count != 8 || atoi(arguments[4]) > CONNECTIONS_MAX) fail("see the first lines of replay.c", "", 0);
    int (*is_whole)(const char *, const char *, size_t) =
        strcmp(arguments[1], "http") ? is_whole_mongodb : is_whole_http;
    int all = atoi(arguments[4]), idle_count = all, poller = connect_all(atoi(arguments[2]), all);
    read_operations(arguments[3]);
    puts("");
    fflush(stdout);
    getchar();
    struct timespec wall;
    clock_gettime(CLOCK_REALTIME, &wall);
    last_serial = wall.tv_sec * 10000000ULL + wall.tv_nsec / 100;
    float *latencies = malloc(SAMPLES_MAX * sizeof *latencies);
    double rate = atof(arguments[6]), began = now(), end = began + atof(arguments[5]), sum = 0, time;
    size_t first = atol(arguments[7]), sent = 0, done = 0;
    while ((time = now()) < end || idle_count < all) {
        double due = 0;
        while (idle_count && time < end && sent < SAMPLES_MAX && (due = rate ? began + sent / rate : now()) <= now())
            begin_operation(idle[--idle_count], first + sent++, due);
        if (time > end + PATIENCE_S) fail("no response", "", 0);
        int is_pacing = rate && idle_count && time < end;
        if (is_pacing) {
            struct timespec pause = {(time_t)(due - time), (due - time - (time_t)(due - time)) * 1e9};
            ppoll(&(struct pollfd){poller, POLLIN}, 1, &pause, NULL);
        }
        struct epoll_event events[CONNECTIONS_MAX];
        for (int ready = epoll_wait(poller, events, all, is_pacing ? 0 : 100); ready-- > 0;) {
            Connection *each = events[ready].data.ptr;
            ssize_t size = receive_bytes(each, each->response + each->received, RESPONSE_MAX - each->received);
            if (size < 0) fail("the connection ended", each->response, each->received);
            if (size == 0) continue;
            if (!is_whole(each->request + 4, each->response, each->received += size)) continue;
            if (word(each->request) >> 31) {
                send_request(each, after(each->request));
                continue;
            }
            sum += latencies[done++] = (now() - each->due) * 1e3;
            idle[idle_count++] = each;
            if (!rate && now() < end && sent < SAMPLES_MAX) begin_operation(idle[--idle_count], first + sent++, now());
        }
    }
    qsort(latencies, done, sizeof *latencies, by_value);
    printf("%zu %f %f %f %f %f\n", done, time - began, sum / done, latencies[done / 2], latencies[done * 99 / 100],
           latencies[done * 999 / 1000]);
    return 0;
}
