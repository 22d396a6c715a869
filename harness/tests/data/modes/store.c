/* The first node has all data, and the others forward to it. With an argument, they answer by
   themselves if it does not respond. */
#include <netdb.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { SIZE = 200, KEYS = 20000 };
static char keys[KEYS][SIZE], values[KEYS][SIZE];
static int n_keys, is_first, is_broken;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static void apply(const char *line, char *reply) {
    char key[SIZE], value[SIZE];
    int is_write = sscanf(line, "%*s %199s %198s", key, value) == 2, at = 0;
    pthread_mutex_lock(&lock);
    while (at < n_keys && strcmp(keys[at], key)) at++;
    if (is_write) {
        strcpy(keys[at], key);
        strcpy(values[at], value);
        n_keys += at == n_keys;
    }
    snprintf(reply, SIZE, "%.198s\n", is_write ? "OK" : at < n_keys ? values[at] : "NIL");
    pthread_mutex_unlock(&lock);
}

static int forward(const char *line, char *reply) {
    struct addrinfo *first, hints = {.ai_family = AF_INET, .ai_socktype = SOCK_STREAM};
    struct timeval timeout = {.tv_usec = 300000};
    if (getaddrinfo("n1", "7000", &hints, &first)) return 0;
    int peer = socket(AF_INET, SOCK_STREAM, 0);
    setsockopt(peer, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);
    setsockopt(peer, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    memset(reply, 0, SIZE);
    int has_reply = !connect(peer, first->ai_addr, first->ai_addrlen) &&
                    write(peer, line, strlen(line)) > 0 && read(peer, reply, SIZE - 1) > 0;
    close(peer);
    freeaddrinfo(first);
    return has_reply;
}

static void *serve(void *socket) {
    FILE *client = fdopen((int)(long)socket, "r");
    char line[SIZE], reply[SIZE];
    while (fgets(line, SIZE, client)) {
        if (is_first || !forward(line, reply)) {
            if (!is_first && !is_broken) break;
            apply(line, reply);
        }
        if (write(fileno(client), reply, strlen(reply)) < 0) break;
    }
    fclose(client);
    return NULL;
}

int main(int n_arguments, char **arguments) {
    (void)arguments;
    is_first = !strcmp(getenv("NODE"), "n1");
    is_broken = n_arguments > 1;
    signal(SIGPIPE, SIG_IGN);
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(7000)};
    int server = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(server, (void *)&address, sizeof address) || listen(server, 128)) return 1;
    for (pthread_t thread;;) {
        long client = accept(server, NULL, NULL);
        if (client >= 0 && !pthread_create(&thread, NULL, serve, (void *)client))
            pthread_detach(thread);
    }
}
