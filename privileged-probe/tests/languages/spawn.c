/* `spawn PERIOD_US WORK_US` starts a copy of itself once per period. Each copy computes for WORK_US and exits. */
#include <spawn.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

static long now_us(clockid_t clock)
{
	struct timespec time;

	clock_gettime(clock, &time);
	return time.tv_sec * 1000000 + time.tv_nsec / 1000;
}

int main(int count, char **arguments)
{
	while (count == 2)
		if (now_us(CLOCK_THREAD_CPUTIME_ID) >= atol(arguments[1]))
			return 0;
	for (long due = now_us(CLOCK_MONOTONIC);; due += atol(arguments[1])) {
		long early = due - now_us(CLOCK_MONOTONIC);

		if (early > 0)
			usleep(early + 10000);
		if (posix_spawn(0, arguments[0], 0, 0, (char *[]){arguments[0], arguments[2], 0}, 0))
			return 1;
		wait(0);
	}
}
