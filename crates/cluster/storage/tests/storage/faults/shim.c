// An LD_PRELOAD library that traces file operations below FAULT_ROOT, and fails some of them with EIO.
//
// FAULT_TRACE    file to append to: a line "operation path number length", then `length` bytes
// FAULT_PLAN     "call path-prefix first last": these calls (see `Fault`) fail, counted from 1
// FAULT_EVICTED  directory with the content that files have once their cached pages are evicted
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#if defined(__x86_64__)
#define FIRST_ARGUMENT gregs[REG_RDI]
#define RESULT gregs[REG_RAX]
#elif defined(__aarch64__)
#define FIRST_ARGUMENT regs[0]
#define RESULT regs[0]
#else
#error "name the system call registers of this architecture"
#endif

// Held from an operation to its line, so that the trace has the true order.
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static const char *root;
static char failing_call[16], failing_prefix[64];
static long first_failure, last_failure, calls;
static int trace_file;

// Set for the first call that fails, which returns so much later.
static __thread int is_late;
#define LATE_MICROSECONDS 30000

// Locks and returns the path within the root, or returns NULL for any other path.
static const char *enter_path(const char *path) {
    if (!root || strncmp(path, root, strlen(root)) || strstr(path, " (deleted)")) return NULL;
    pthread_mutex_lock(&mutex);
    return path[strlen(root)] ? path + strlen(root) : "/";
}

static const char *enter(int file) {
    static __thread char path[PATH_MAX];
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = readlink(link, path, sizeof path - 1);
    path[length < 0 ? 0 : length] = 0;
    return enter_path(path);
}

static long leave(const char *path, long result) {
    if (path) pthread_mutex_unlock(&mutex);

    // A failing disk takes its time, so the other threads already wait for this one when it learns of the error.
    if (is_late) {
        is_late = 0;
        usleep(LATE_MICROSECONDS);
        errno = EIO;
    }
    return result;
}

static void trace(const char *operation, const char *path, long number, const void *data, size_t length) {
    if (!path) return;
    char line[PATH_MAX + 64];
    size_t used = snprintf(line, sizeof line, "%s %s %ld %zu\n", operation, path, number, length);
    struct iovec parts[] = {{line, used}, {(void *)data, length}};
    if (writev(trace_file, parts, 2) != (ssize_t)(used + length)) abort();
}

static int fails(const char *call, const char *path) {
    if (!path || strcmp(call, failing_call) || strncmp(path, failing_prefix, strlen(failing_prefix))) return 0;
    if (++calls < first_failure || calls > last_failure) return 0;
    trace("fail", path, 0, call, strlen(call));
    is_late = calls == first_failure;
    errno = EIO;
    return 1;
}

int open(const char *name, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    int mode = flags & O_CREAT ? va_arg(rest, int) : 0;
    va_end(rest);

    const char *path = enter_path(name);
    int is_new = path && access(name, F_OK);
    int file = syscall(SYS_openat, AT_FDCWD, name, flags, mode);
    if (file >= 0 && is_new) trace("create", path, 0, NULL, 0);
    if (file >= 0 && flags & O_TRUNC) trace("resize", path, 0, NULL, 0);
    return leave(path, file);
}

int mkdir(const char *name, mode_t mode) {
    const char *path = enter_path(name);
    int result = syscall(SYS_mkdirat, AT_FDCWD, name, mode);
    if (!result) trace("mkdir", path, 0, NULL, 0);
    return leave(path, result);
}

int unlink(const char *name) {
    const char *path = enter_path(name);
    int result = unlinkat(AT_FDCWD, name, 0);
    if (!result) trace("unlink", path, 0, NULL, 0);
    return leave(path, result);
}

int rename(const char *from, const char *to) {
    const char *path = enter_path(from);
    int result = renameat(AT_FDCWD, from, AT_FDCWD, to);
    if (!result && path) trace("rename", path, 0, to + strlen(root), strlen(to) - strlen(root));
    return leave(path, result);
}

// Paths that were read to their end, each between two spaces. The page cache would serve further reads.
static char cached[1 << 16];

static int is_cached(const char *path) {
    char key[PATH_MAX];
    snprintf(key, sizeof key, " %s ", path);
    return strstr(cached, key) != NULL;
}

static int read_fails(const char *path) {
    return path && (fails("read", path) || (!is_cached(path) && fails("uncached-read", path)));
}

ssize_t read(int file, void *data, size_t length) {
    const char *path = enter(file);
    ssize_t result = read_fails(path) ? -1 : syscall(SYS_read, file, data, length);
    if (path && !result) snprintf(cached + strlen(cached), sizeof cached - strlen(cached), " %s ", path);
    return leave(path, result);
}

ssize_t pread(int file, void *data, size_t length, off_t offset) {
    const char *path = enter(file);
    return leave(path, read_fails(path) ? -1 : syscall(SYS_pread64, file, data, length, offset));
}

ssize_t write(int file, const void *data, size_t length) {
    const char *path = enter(file);
    ssize_t written = fails("write", path) ? -1 : syscall(SYS_write, file, data, length);
    if (path && written > 0) trace("write", path, lseek(file, 0, SEEK_CUR) - written, data, written);
    return leave(path, written);
}

ssize_t pwrite(int file, const void *data, size_t length, off_t offset) {
    const char *path = enter(file);
    ssize_t written = fails("write", path) ? -1 : syscall(SYS_pwrite64, file, data, length, offset);
    if (written > 0) trace("write", path, offset, data, written);
    return leave(path, written);
}

int ftruncate(int file, off_t length) {
    const char *path = enter(file);
    int result = fails("write", path) ? -1 : syscall(SYS_ftruncate, file, length);
    if (!result) trace("resize", path, length, NULL, 0);
    return leave(path, result);
}

int fallocate(int file, int mode, off_t offset, off_t length) {
    const char *path = enter(file);
    int result = syscall(SYS_fallocate, file, mode, offset, length);
    if (!result) trace("allocate", path, offset + length, NULL, 0);
    return leave(path, result);
}

// Durability is modelled from the trace, so no real sync is needed.
int fsync(int file) {
    const char *path = enter(file);
    if (fails("sync", path)) return leave(path, -1);
    trace("sync", path, 0, NULL, 0);
    return leave(path, 0);
}

// It can fail like a sync, but makes nothing durable: it flushes neither metadata nor the disk's cache.
int sync_file_range(int file, off64_t offset, off64_t length, unsigned flags) {
    const char *path = enter(file);
    return leave(path, fails("sync", path) ? -1 : 0);
}

int fdatasync(int) __attribute__((alias("fsync")));
int open64(const char *, int, ...) __attribute__((alias("open")));
int ftruncate64(int, off64_t) __attribute__((alias("ftruncate")));
ssize_t pread64(int, void *, size_t, off64_t) __attribute__((alias("pread")));
ssize_t pwrite64(int, const void *, size_t, off64_t) __attribute__((alias("pwrite")));

// Replaces the content of a file by that in FAULT_EVICTED, once.
static void evict(const char *path) {
    char from[PATH_MAX], to[PATH_MAX], page[4096];
    snprintf(from, sizeof from, "%s%s", getenv("FAULT_EVICTED"), path);
    snprintf(to, sizeof to, "%s%s", root, path);
    int source = openat(AT_FDCWD, from, O_RDONLY);
    if (source < 0) return;

    int target = openat(AT_FDCWD, to, O_WRONLY);
    for (long length; (length = syscall(SYS_read, source, page, sizeof page)) > 0;)
        syscall(SYS_write, target, page, length);
    close(source);
    close(target);
    unlinkat(AT_FDCWD, from, 0);
    trace("evict", path, 0, NULL, 0);
}

static void on_fadvise(int signal, siginfo_t *info, void *context) {
    mcontext_t *registers = &((ucontext_t *)context)->uc_mcontext;
    const char *path = enter(registers->FIRST_ARGUMENT);
    if (path) evict(path);
    registers->RESULT = leave(path, 0);
}

// rustix calls fadvise(DONTNEED) without libc, so seccomp turns the call into a signal.
static void trap_fadvise(void) {
    struct sock_filter filter[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fadvise64, 0, 3),
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[3])),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, POSIX_FADV_DONTNEED, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRAP),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
    sigaction(SIGSYS, &(struct sigaction){.sa_sigaction = on_fadvise, .sa_flags = SA_SIGINFO}, NULL);
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program)) {
        perror("cannot install the seccomp filter");
        abort();
    }
}

__attribute__((constructor)) static void start(void) {
    // raft-engine opens files without O_CLOEXEC, so those of other tests were inherited.
    for (int file = 3; file < 1024; file++) close(file);

    trace_file = openat(AT_FDCWD, getenv("FAULT_TRACE"), O_WRONLY | O_APPEND | O_CREAT, 0600);
    sscanf(getenv("FAULT_PLAN"), "%15s %63s %ld %ld", failing_call, failing_prefix, &first_failure, &last_failure);
    root = getenv("FAULT_ROOT");
    trap_fadvise();

    // A workload that hangs fails its test.
    alarm(30);
}

// Threads may outlive the workload; the exit must not fall between an operation and its line.
__attribute__((destructor)) static void stop(void) {
    pthread_mutex_lock(&mutex);
}
