/* The systems of both_testbeds.rs: a register server with one thread for each connection. n1 has the data, and n2 asks it over a link.
   Arguments: NUMBER DATA OTHER-NODE VARIANT */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { KEYS = 4096, MISSING = -1, GARBAGE = 999, PADDING_BYTES = 30000 };
struct request { long is_write, key, value; };
struct message { char padding[PADDING_BYTES]; struct request request; };

static const char *other, *variant;
static int is_first, link_to_first, journal;
static volatile long values[KEYS];
static pthread_mutex_t data_lock = PTHREAD_MUTEX_INITIALIZER, link_lock = PTHREAD_MUTEX_INITIALIZER;
static _Atomic int is_spin_lock_taken;

static int has(const char *word) { return strstr(variant, word) != 0; }
static void set(int socket, int level, int name, int value) { setsockopt(socket, level, name, &value, sizeof value); }

static void spawn(void *(*body)(void *), long argument) {
    pthread_t thread;
    if (pthread_create(&thread, 0, body, (void *)argument) || pthread_detach(thread)) abort();
}

static void lock(void) {
    if (has("spin-lock")) while (__atomic_exchange_n(&is_spin_lock_taken, 1, __ATOMIC_ACQUIRE)) {}
    else if (!has("unlocked")) pthread_mutex_lock(&data_lock);
}

static void unlock(void) {
    if (has("spin-lock")) is_spin_lock_taken = 0;
    else if (!has("unlocked")) pthread_mutex_unlock(&data_lock);
}

/* A write has two steps, with a computation or a system call between them. */
static void apply(struct request *request) {
    lock();
    if (request->is_write) {
        values[request->key] = GARBAGE;
        if (has("computes")) for (volatile long turn = 0; turn < 2000000; turn++) {}
        if (has("logs")) for (int line = 0; line < 20; line++) dprintf(journal, "writing\n");
        values[request->key] = request->value;
    }
    request->value = values[request->key];
    unlock();
}

static int listen_on(int port) {
    int server = socket(AF_INET6, SOCK_STREAM, 0);
    struct sockaddr_in6 anywhere = {AF_INET6, htons(port)};
    set(server, SOL_SOCKET, SO_REUSEADDR, 1);
    if (bind(server, (void *)&anywhere, sizeof anywhere) || listen(server, 128)) abort();
    return server;
}

static int dial(int port) {
    for (struct sockaddr_in peer = {AF_INET, htons(port), {inet_addr(other)}};; usleep(20000)) {
        int link = socket(AF_INET, SOCK_STREAM, 0);
        set(link, IPPROTO_TCP, TCP_NODELAY, 1);
        if (!connect(link, (void *)&peer, sizeof peer)) return link;
        close(link);
    }
}

/* Serves one link at a time. */
static void *serve_links(void *server) {
    static struct message message;
    for (;;) {
        int link = accept((long)server, 0, 0);
        if (has("keepalive")) {
            set(link, SOL_SOCKET, SO_KEEPALIVE, 1);
            set(link, IPPROTO_TCP, TCP_KEEPIDLE, 1);
        }
        while (recv(link, &message, sizeof message, has("reads-once") ? 0 : MSG_WAITALL) > 0) {
            apply(&message.request);
            send(link, &message.request, sizeof message.request, 0);
        }
        close(link);
    }
}

static int ask_first(struct request *request) {
    static struct message message;
    pthread_mutex_lock(&link_lock);
    message.request = *request;
    int is_answered = write(journal, request, sizeof *request) > 0 && send(link_to_first, &message, sizeof message, 0) > 0
        && recv(link_to_first, request, sizeof *request, MSG_WAITALL) > 0;
    pthread_mutex_unlock(&link_lock);
    return is_answered;
}

static void *serve_client(void *argument) {
    int client = (long)argument;
    char text[1024], body[32], function;
    for (long size = 0, count; (count = read(client, text + size, sizeof text - 1 - size)) > 0;) {
        text[size += count] = 0;
        if (!strstr(text, "\r\n\r\n")) continue;
        size = 0;
        struct request request = {0};
        sscanf(text, "%*s /%c/%ld/%ld", &function, &request.key, &request.value);
        request.is_write = function == 'w';
        request.key %= KEYS;
        int is_answered = 1;
        if (is_first) apply(&request);
        else is_answered = ask_first(&request);
        int length = request.value == MISSING ? sprintf(body, "null") : sprintf(body, "%ld", request.value);
        dprintf(client, "HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s", is_answered ? 200 : 500, length, body);
    }
    close(client);
    return 0;
}

static int is_started;

static void *start_soon(void *unused) {
    usleep(1000);
    lock(), is_started = 1, unlock();
    return 0;
}

/* Waits in a loop that holds the lock most of the time. */
static void poll_under_the_lock(void) {
    spawn(start_soon, 0);
    for (int seen = 0; !seen; pthread_mutex_unlock(&data_lock)) pthread_mutex_lock(&data_lock), seen = is_started;
}

int main(int count, char **arguments) {
    is_first = atoi(arguments[1]) == 1, other = arguments[3], variant = arguments[4];
    signal(SIGPIPE, SIG_IGN);
    if (chdir(arguments[2])) abort();
    journal = open("journal", O_WRONLY | O_CREAT | O_APPEND, 0600);
    for (int key = 0; key < KEYS; key++) values[key] = MISSING;
    if (is_first && has("polls")) poll_under_the_lock();
    if (is_first) spawn(serve_links, listen_on(9000));
    else link_to_first = dial(9000);
    for (int server = listen_on(8080);;) spawn(serve_client, accept(server, 0, 0));
}
