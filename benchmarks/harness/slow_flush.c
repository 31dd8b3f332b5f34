/* Preload this library to make each flush of a file take FLUSH_US microseconds longer, as on a network disk. */

#include <sys/syscall.h>
#include <unistd.h>

int fsync(int file) {
    usleep(FLUSH_US);
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    usleep(FLUSH_US);
    return syscall(SYS_fdatasync, file);
}
