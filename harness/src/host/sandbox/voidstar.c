/* The library that the Antithesis SDKs load from /usr/lib/libvoidstar.so. It appends their lines to
 * the assertion file, and makes their random numbers follow a seed. See sdk.rs for the files.
 *
 * It is linked against no C library, so that glibc and musl can both load it. */

#include <fcntl.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/uio.h>
#include <unistd.h>

/* Opened at load time, for a process that later runs out of file descriptors. */
static int spare_file = -1;

static uint64_t random_state;
static pid_t seeded_process;

static int open_to_append(const char *name, int access) {
    const char *dir = getenv("SQUALL_SDK_DIR");
    const char *parts[] = {dir ? dir : "/run/squall/sdk", name};
    char path[4096];
    size_t length = 0;
    for (size_t index = 0; index < 2; index++) {
        for (const char *at = parts[index]; *at && length + 1 < sizeof path; at++) {
            path[length++] = *at;
        }
    }
    path[length] = '\0';
    return open(path, access | O_APPEND | O_CLOEXEC);
}

__attribute__((constructor)) static void open_spare_file(void) {
    spare_file = open_to_append("/sdk.jsonl", O_WRONLY);
}

/* Each line gets a descriptor of its own, because a daemon may close those that it did not open. */
void fuzz_json_data(const char *text, size_t length) {
    struct iovec line[] = {{(void *)text, length}, {(void *)"\n", 1}};
    int file = open_to_append("/sdk.jsonl", O_WRONLY);
    ssize_t written = writev(file < 0 ? spare_file : file, line, 2);
    (void)written;
    if (file >= 0) {
        close(file);
    }
}

void fuzz_flush(void) {}

/* The output function of SplitMix64. */
static uint64_t mix(uint64_t value) {
    value = (value ^ (value >> 30)) * 0xbf58476d1ce4e5b9u;
    value = (value ^ (value >> 27)) * 0x94d049bb133111ebu;
    return value ^ (value >> 31);
}

/* Each process appends a byte to the seed file. The file's length then numbers the processes, so
 * that no two of them draw the same values. */
static uint64_t seed_for_process(void) {
    uint64_t seed = 0;
    uint64_t number = (uint64_t)getpid();
    int file = open_to_append("/seed", O_RDWR);
    if (file >= 0) {
        if (pread(file, &seed, sizeof seed, 0) > 0 && write(file, "", 1) > 0) {
            number = (uint64_t)lseek(file, 0, SEEK_CUR);
        }
        close(file);
    }
    return mix(mix(seed) + number);
}

uint64_t fuzz_get_random(void) {
    if (__atomic_load_n(&seeded_process, __ATOMIC_ACQUIRE) != getpid()) {
        __atomic_store_n(&random_state, seed_for_process(), __ATOMIC_RELAXED);
        __atomic_store_n(&seeded_process, getpid(), __ATOMIC_RELEASE);
    }
    return mix(__atomic_add_fetch(&random_state, 0x9e3779b97f4a7c15u, __ATOMIC_RELAXED));
}

/* Instrumented programs link against the remaining functions. Squall collects no code coverage, so
 * they ignore their arguments and ask not to be called again. */

static const uint64_t lease_generation = 0;

size_t init_coverage_module(void) { return 0; }
bool notify_coverage(void) { return false; }
uint64_t notify_coverage_v2(void) { return (UINT64_C(1) << 40) - 1; }
const uint64_t *coverage_lease_generation_addr(void) { return &lease_generation; }
uint64_t instrumentation_max_abi_version(void) { return 2; }
uint64_t instrumentation_request_abi_version(void) { return 2; }
void __sanitizer_cov_trace_pc_guard_init(void) {}
void __sanitizer_cov_trace_pc_guard_internal(void) {}
void __sanitizer_cov_trace_pc_guard(void) {}
void __sanitizer_cov_pcs_init(void) {}
