/* The ceiling of a load of GETs: a server that takes each read for a request, and answers it with the same bytes.

       http_fixed SIZE --ServerUrl=http://127.0.0.1:PORT

   The body has SIZE bytes. It reads no request and keeps no data. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

enum { EVENTS_MAX = 128, BACKLOG = 1024, REQUEST_BYTES_MAX = 65536 };

static void watch(int poller, int socket) {
    struct epoll_event event = {.events = EPOLLIN, .data.fd = socket};
    epoll_ctl(poller, EPOLL_CTL_ADD, socket, &event);
}

static int listen_at(int port) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
    int listener = socket(AF_INET, SOCK_STREAM, 0), on = 1;
    setsockopt(listener, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on); /* its connections inherit that */
    if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, BACKLOG)) {
        perror("http_fixed");
        exit(1);
    }
    return listener;
}

int main(int count, char **arguments) {
    static char request[REQUEST_BYTES_MAX];
    struct epoll_event events[EVENTS_MAX];
    char *answer;
    if (count < 3 || strchr(arguments[2], ':') == NULL) return 2;
    int body_size = atoi(arguments[1]);
    int size = asprintf(&answer, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%*s", body_size, body_size, "");
    int listener = listen_at(atoi(strrchr(arguments[2], ':') + 1)), poller = epoll_create1(0);
    watch(poller, listener);
    for (;;) {
        int ready = epoll_wait(poller, events, EVENTS_MAX, -1);
        for (int index = 0; index < ready; index++) {
            int socket = events[index].data.fd;
            if (socket == listener) {
                watch(poller, accept(listener, NULL, NULL));
            } else if (recv(socket, request, sizeof request, 0) <= 0 || send(socket, answer, size, MSG_NOSIGNAL) < 0) {
                close(socket);
            }
        }
    }
}
