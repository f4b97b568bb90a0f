// A library for LD_PRELOAD that adds the seconds in the file CLOCK_OFFSET_FILE to the wall clock and the monotonic
// clocks, so that for the program this time has really passed.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { ARGUMENTS = 6, FUTEX_OPERATION = 1, FUTEX_DEADLINE = 3 };

static const volatile int64_t *offset_seconds;
static int (*next_clock_gettime)(clockid_t, struct timespec *);
static long (*next_syscall)(long, ...);

// The constructors of other libraries may read the clock before this one has run, so each function calls it.
__attribute__((constructor)) static void load(void) {
    if (offset_seconds)
        return;
    next_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    next_syscall = dlsym(RTLD_NEXT, "syscall");

    int file = open(getenv("CLOCK_OFFSET_FILE"), O_RDONLY);
    offset_seconds = mmap(NULL, sizeof(int64_t), PROT_READ, MAP_SHARED, file, 0);
    if (offset_seconds == MAP_FAILED)
        abort();
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    load();
    int result = next_clock_gettime(clock, time);
    if (clock >= 0 && clock != CLOCK_PROCESS_CPUTIME_ID && clock != CLOCK_THREAD_CPUTIME_ID)
        time->tv_sec += *offset_seconds;
    return result;
}

// Rust's standard library waits until a deadline, which the kernel compares with the real clock.
long syscall(long number, ...) {
    load();
    long arguments[ARGUMENTS];
    va_list list;
    va_start(list, number);
    for (int index = 0; index < ARGUMENTS; index++)
        arguments[index] = va_arg(list, long);
    va_end(list);

    struct timespec deadline;
    int is_wait = number == SYS_futex && (int)(arguments[FUTEX_OPERATION] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET;
    if (is_wait && arguments[FUTEX_DEADLINE]) {
        deadline = *(struct timespec *)arguments[FUTEX_DEADLINE];
        deadline.tv_sec = deadline.tv_sec > *offset_seconds ? deadline.tv_sec - *offset_seconds : 0;
        arguments[FUTEX_DEADLINE] = (long)&deadline;
    }
    return next_syscall(number, arguments[0], arguments[1], arguments[2], arguments[3], arguments[4], arguments[5]);
}
