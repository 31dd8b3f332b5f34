"""Control the wall clock of a child process, such as a database server, through a preloaded C library.

The library reads an offset and an optional fixed time from a memory-mapped file, which a test can change while the
process runs. Monotonic clocks are not affected. The library is compiled on first use.

The library also adds the seconds in `LEASELIB_TEST_DATE_SHIFT` to a running clock. `on_date` sets that variable for a
whole command, so a test and its servers start from the same date.
"""

import functools
import os
import shutil
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from datetime import datetime
from pathlib import Path

import pytest

from leaselib._util.clock import from_ms
from tests.support.programs import require_program
from tests.support.stores import store_registry

DATE_SHIFT_VARIABLE = "LEASELIB_TEST_DATE_SHIFT"

SOURCE = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <semaphore.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

/* The contents of the clock's file, or NULL. A frozen_ms of 0 means that the clock runs. */
static const volatile struct { int64_t step_ms, frozen_ms; } *settings;
static time_t date_shift_s;

static int ask_the_kernel(clockid_t id, struct timespec *out) {
    return (int)syscall(SYS_clock_gettime, id, out);
}

/* libc reads a clock without a system call. But Redis's allocator needs the time before dlsym() is safe to call. */
static int (*read_real_clock)(clockid_t, struct timespec *) = ask_the_kernel;

__attribute__((constructor)) static void find_the_clock_of_libc(void) {
    void *found = dlsym(RTLD_NEXT, "clock_gettime");
    if (found != NULL) read_real_clock = found;
}

__attribute__((constructor)) static void read_the_date_shift(void) {
    const char *seconds = getenv("LEASELIB_TEST_DATE_SHIFT");
    if (seconds != NULL) date_shift_s = atoll(seconds);
}

__attribute__((constructor)) static void map_the_file(void) {
    const char *path = getenv("LEASELIB_TEST_CLOCK");
    if (path == NULL) return;
    int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0) return;
    void *page = mmap(NULL, sizeof(*settings), PROT_READ, MAP_SHARED, file, 0);
    if (page != MAP_FAILED) settings = page;
    close(file);
}

static int is_time_of_day(clockid_t id) {
    return id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE;
}

int clock_gettime(clockid_t id, struct timespec *out) {
    int failed = read_real_clock(id, out);
    if (failed || !is_time_of_day(id)) return failed;
    out->tv_sec += date_shift_s;
    if (settings != NULL) {
        int64_t frozen = settings->frozen_ms;
        if (frozen != 0) {
            out->tv_sec = frozen / 1000;
            out->tv_nsec = (frozen % 1000) * 1000000;
            return 0;
        }
        int64_t step = settings->step_ms;
        int64_t nanoseconds = out->tv_nsec + (step % 1000) * 1000000;
        out->tv_sec += step / 1000;
        if (nanoseconds < 0) { nanoseconds += 1000000000; out->tv_sec -= 1; }
        if (nanoseconds >= 1000000000) { nanoseconds -= 1000000000; out->tv_sec += 1; }
        out->tv_nsec = nanoseconds;
    }
    return 0;
}

int gettimeofday(struct timeval *restrict out, void *restrict zone) {
    struct timespec now;
    (void)zone;
    if (clock_gettime(CLOCK_REALTIME, &now) != 0) return -1;
    if (out != NULL) { out->tv_sec = now.tv_sec; out->tv_usec = now.tv_nsec / 1000; }
    return 0;
}

time_t time(time_t *out) {
    struct timespec now;
    if (clock_gettime(CLOCK_REALTIME, &now) != 0) return (time_t)-1;
    if (out != NULL) *out = now.tv_sec;
    return now.tv_sec;
}

static long double seconds_on(int (*read_clock)(clockid_t, struct timespec *)) {
    struct timespec now;
    read_clock(CLOCK_REALTIME, &now);
    return now.tv_sec + now.tv_nsec / 1e9L;
}

/* Some builds of Python wait for a lock until a time of day. As in the kernel, a step moves the end of such a wait.
   So if the clock can be stepped, the wait consists of short ones, and reads the clock before each. */
int sem_timedwait(sem_t *restrict semaphore, const struct timespec *restrict deadline) {
    int (*real_wait)(sem_t *, const struct timespec *) = dlsym(RTLD_NEXT, "sem_timedwait");
    for (;;) {
        long double left_s = deadline->tv_sec + deadline->tv_nsec / 1e9L - seconds_on(clock_gettime);
        int is_last = settings == NULL || left_s <= 0.05L;
        long double end_s = seconds_on(read_real_clock) + (left_s < 0 ? 0 : is_last ? left_s : 0.025L);
        struct timespec end = {(time_t)end_s, (long)((end_s - (time_t)end_s) * 1e9L)};
        int failed = real_wait(semaphore, &end);
        if (!failed || errno != ETIMEDOUT || is_last) return failed;
    }
}
"""


@functools.cache
def library() -> Path:
    """Build the library once per session and return its path. Skip the test if this machine cannot build it."""
    if sys.platform != "linux":
        pytest.skip("Controlling a server's clock requires Linux.")
    cc = os.environ.get("CC") or require_program("cc")
    folder = Path(tempfile.mkdtemp(prefix="leaselib-clock-"))
    folder.chmod(0o755)  # servers may run as another user
    store_registry.at_session_end.callback(shutil.rmtree, folder, ignore_errors=True)
    source = folder / "clock.c"
    built = folder / "clock.so"
    source.write_text(SOURCE)
    done = subprocess.run(
        [cc, "-shared", "-fPIC", "-O1", "-o", built, source, "-ldl"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{cc} could not build the clock library: {done.stderr[-1500:]}"
    return built


class SteppedClock:
    """The wall clock of a child process. It keeps running unless it is frozen.

    Args:
        folder: Directory for the clock's file. The child process must be able to read it.
        settle: Called after each step. It must wait until a server that caches the time shows the new time.

    Attributes:
        step_ms: Current offset from the test's own clock.
        furthest_ms: Largest offset so far.
    """

    def __init__(self, folder: Path, settle: Callable[[], None] = lambda: None) -> None:
        self.settle = settle
        self.path = folder / "clock"
        self.step_ms = 0
        self.furthest_ms = 0
        self.path.write_bytes(struct.pack("=qq", 0, 0))
        self.path.chmod(0o644)

    @property
    def environment(self) -> dict[str, str]:
        """The environment variables that make a process use this clock."""
        return {"LD_PRELOAD": str(library()), "LEASELIB_TEST_CLOCK": str(self.path)}

    def advance(self, seconds: float) -> None:
        """Move the clock forward."""
        self.step(seconds)

    def step(self, seconds: float) -> None:
        """Move the clock forward, or backward if `seconds` is negative."""
        self.step_ms += round(seconds * 1000)
        self.furthest_ms = max(self.furthest_ms, self.step_ms)
        with self.path.open("r+b") as file:
            file.write(struct.pack("=q", self.step_ms))
        self.settle()

    def now(self) -> datetime:
        """Return the time that the clock shows when it is not frozen."""
        return from_ms(time.time_ns() // 1_000_000 + self.step_ms)
