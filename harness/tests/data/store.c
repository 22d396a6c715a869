// A store of one node for the tests of container images: GET /KEY and PUT /KEY over HTTP, one file a key.
// store FOLDER [forget]: starts as root, gives FOLDER to the user 999, and goes on as that user. With
// `forget` it never syncs. It listens on $PORT, or else on 8080. If $INSPECT is set, it first logs what it
// finds in its container, and leaves files that are hard to copy.
#include <arpa/inet.h>
#include <fcntl.h>
#include <grp.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/file.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

static int syncs = 1;

static void fail(const char *what) {
    perror(what);
    exit(1);
}

static void serve(FILE *in, int out) {
    char line[4096], method[8], key[256], body[256], answer[512], name[64];
    while (fgets(line, sizeof line, in) && sscanf(line, "%7s /%255[^ /]", method, key) == 2) {
        size_t length = 0;
        while (fgets(line, sizeof line, in) && line[0] != '\r' && line[0] != '\n')
            if (!strncasecmp(line, "content-length:", 15)) length = strtoul(line + 15, 0, 10);
        if (length >= sizeof body || fread(body, 1, length, in) != length) return;
        int lock = open(".lock", O_CREAT | O_RDWR, 0600), status = 200;
        if (lock < 0 || flock(lock, LOCK_EX)) fail("lock");
        if (!strcmp(method, "PUT")) {
            snprintf(name, sizeof name, ".new-%d", getpid());
            int file = open(name, O_CREAT | O_TRUNC | O_WRONLY, 0600), folder = open(".", O_RDONLY);
            if (file < 0 || write(file, body, length) != (ssize_t)length) fail("write");
            if (syncs && fsync(file)) fail("fsync");
            if (rename(name, key)) fail("rename");
            if (syncs && fsync(folder)) fail("fsync of the folder");
            close(file), close(folder), length = 0;
        } else {
            int file = open(key, O_RDONLY);
            ssize_t count = file < 0 ? -1 : read(file, body, sizeof body);
            status = count < 0 ? 404 : 200, length = count < 0 ? 0 : count;
            if (file >= 0) close(file);
        }
        close(lock);
        int head = snprintf(answer, sizeof answer, "HTTP/1.1 %d it\r\nContent-Length: %zu\r\n\r\n", status, length);
        memcpy(answer + head, body, length);
        if (write(out, answer, head + length) < 0) return;
    }
}

static void print_file(const char *path) {
    char line[256];
    FILE *file = fopen(path, "r");
    if (!file) fail(path);
    while (fgets(line, sizeof line, file)) fprintf(stderr, "%s: %s", path, line);
}

static void inspect(void) {
    extern char **environ;
    char host[64];
    struct stat owned;
    for (char **variable = environ; *variable; variable++) fprintf(stderr, "%s\n", *variable);
    if (gethostname(host, sizeof host) || stat("/home/owned", &owned)) fail("inspect");
    fprintf(stderr, "host %s\nids %u:%u\nowner %u\n", host, getuid(), getgid(), owned.st_uid);
    print_file("/etc/hostname"), print_file("/etc/hosts"), print_file("/home/owned");
    if (unlink("/home/deleted") || mkfifo("/home/pipe", 0600) || mkdir("/home/locked", 0700) ||
        creat("/home/locked/file", 0) < 0 || chmod("/home/locked", 0) || creat("secret", 0) < 0)
        fail("leave files");
}

int main(int count, char **words) {
    const char *folder = count > 1 ? words[1] : "/data";
    syncs = count < 3;
    if (getuid() == 0) {
        mkdir(folder, 0700);
        if (chown(folder, 999, 999)) fail("chown");
        if (setgroups(0, 0) || setgid(999) || setuid(999)) fail("become another user");
    }
    if (chdir(folder)) fail("chdir");
    if (getenv("INSPECT")) inspect();
    signal(SIGCHLD, SIG_IGN);
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_port = htons(getenv("PORT") ? atoi(getenv("PORT")) : 8080)};
    inet_pton(AF_INET, getenv("IP"), &at.sin_addr);
    int door = socket(AF_INET, SOCK_STREAM, 0), on = 1;
    setsockopt(door, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    if (bind(door, (struct sockaddr *)&at, sizeof at) || listen(door, 64)) fail("listen");
    fprintf(stderr, "user %d serves %s\n", getuid(), folder);
    for (;;) {
        int caller = accept(door, 0, 0);
        if (caller >= 0 && !fork()) {
            serve(fdopen(caller, "r"), caller);
            _exit(0);
        }
        if (caller >= 0) close(caller);
    }
}
