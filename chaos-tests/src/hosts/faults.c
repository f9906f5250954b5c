// What tests preload into a server to let its clock jump, its disk fail, and its connections come from an address of its own.
// `faults.rs` compiles it, and sets the faults in a file that is mapped here.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

// The same fields stand in `faults.rs`.
struct faults {
    int64_t clock_ahead_ms;
    int64_t write_errno;
    int64_t sync_errno;
    int64_t sync_ms;
    int64_t hangs;
    int64_t bad_inode;
    int64_t bad_offset;
};

static const struct faults none;
static const volatile struct faults *faults = &none;
static const char *data_dir = "";

__attribute__((constructor)) static void start(void) {
    const char *file = getenv("FAULTS_FILE"), *dir = getenv("FAULTS_DATA_DIR");
    if (dir) data_dir = dir;
    int fd = file ? open(file, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0) return;
    void *mapped = mmap(NULL, sizeof(struct faults), PROT_READ, MAP_SHARED, fd, 0);
    close(fd);
    if (mapped != MAP_FAILED) faults = mapped;
}

// ---- the clock

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = (int)syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        int64_t ms = faults->clock_ahead_ms, ns = time->tv_nsec + ms % 1000 * 1000000;
        time->tv_sec += ms / 1000 + (ns < 0 ? -1 : ns >= 1000000000 ? 1 : 0);
        time->tv_nsec = ns < 0 ? ns + 1000000000 : ns >= 1000000000 ? ns - 1000000000 : ns;
    }
    return result;
}

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
    (void)zone;
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (time) *time = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    return 0;
}

time_t time(time_t *result) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (result) *result = now.tv_sec;
    return now.tv_sec;
}

// ---- the disk

static int is_data(int fd) {
    char link[32], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0) return 0;
    path[length] = 0;
    return *data_dir && !strncmp(path, data_dir, strlen(data_dir));
}

#define REAL(name) \
    static __typeof__(&name) real; \
    if (!real) real = (__typeof__(&name))dlsym(RTLD_NEXT, #name)

#define HANG(fd) \
    if (faults->hangs && is_data(fd)) while (faults->hangs) usleep(100000);

#define FAIL_WRITE(fd) \
    HANG(fd) \
    if (faults->write_errno && is_data(fd)) { errno = (int)faults->write_errno; return -1; }

#define FAIL_SYNC(fd) \
    HANG(fd) \
    if ((faults->sync_errno || faults->sync_ms) && is_data(fd)) { \
        if (faults->sync_ms) usleep((useconds_t)faults->sync_ms * 1000); \
        if (faults->sync_errno) { errno = (int)faults->sync_errno; return -1; } \
    }

#define SECTOR_BYTES 4096

static int has_bad_sector(int fd) {
    struct stat file;
    return faults->bad_inode && !fstat(fd, &file) && (int64_t)file.st_ino == faults->bad_inode && is_data(fd);
}

// As on a disk, a read ends before the bad sector, and one that begins in it fails.
#define FAIL_READ(fd, position) \
    if (has_bad_sector(fd)) { \
        int64_t before = faults->bad_offset / SECTOR_BYTES * SECTOR_BYTES - (position); \
        if (before <= 0 && before > -SECTOR_BYTES) { errno = EIO; return -1; } \
        if (before > 0 && (size_t)before < length) length = (size_t)before; \
    }

ssize_t read(int fd, void *bytes, size_t length) { REAL(read); FAIL_READ(fd, lseek(fd, 0, SEEK_CUR)) return real(fd, bytes, length); }
ssize_t pread(int fd, void *bytes, size_t length, off_t at) { REAL(pread); HANG(fd) FAIL_READ(fd, at) return real(fd, bytes, length, at); }
ssize_t pread64(int fd, void *bytes, size_t length, off64_t at) { REAL(pread64); HANG(fd) FAIL_READ(fd, at) return real(fd, bytes, length, at); }
ssize_t write(int fd, const void *bytes, size_t length) { REAL(write); FAIL_WRITE(fd) return real(fd, bytes, length); }
ssize_t writev(int fd, const struct iovec *parts, int count) { REAL(writev); FAIL_WRITE(fd) return real(fd, parts, count); }
ssize_t pwrite(int fd, const void *bytes, size_t length, off_t at) { REAL(pwrite); FAIL_WRITE(fd) return real(fd, bytes, length, at); }
ssize_t pwrite64(int fd, const void *bytes, size_t length, off64_t at) { REAL(pwrite64); FAIL_WRITE(fd) return real(fd, bytes, length, at); }
int fsync(int fd) { REAL(fsync); FAIL_SYNC(fd) return real(fd); }
int fdatasync(int fd) { REAL(fdatasync); FAIL_SYNC(fd) return real(fd); }
int sync_file_range(int fd, off64_t from, off64_t length, unsigned flags) { REAL(sync_file_range); FAIL_SYNC(fd) return real(fd, from, length, flags); }

// ---- the network: on loopback all connections come from 127.0.0.1, so that a rule could not tell nodes apart

int connect(int fd, const struct sockaddr *to, socklen_t length) {
    REAL(connect);
    const char *source = getenv("FAULTS_ADDRESS");
    struct sockaddr_in own = {.sin_family = AF_INET};
    int type = 0;
    socklen_t size = sizeof type;
    getsockopt(fd, SOL_SOCKET, SO_TYPE, &type, &size);
    if (source && to->sa_family == AF_INET && type == SOCK_STREAM && inet_pton(AF_INET, source, &own.sin_addr) == 1)
        bind(fd, (struct sockaddr *)&own, sizeof own);
    return real(fd, to, length);
}
