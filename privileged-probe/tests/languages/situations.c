/* `situations MODE` computes in ways in which stacks tend to be lost. */
#include <dlfcn.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#define FRAME static __attribute__((noipa)) void
static volatile long sink;
static volatile sig_atomic_t is_asked;
static char buffer[1 << 16];

FRAME leaf(void)
{
	for (int i = 0; i < 100; i++)
		sink = (long)memchr(buffer + i, sink | 1, sizeof(buffer) - i);
}

FRAME middle(void)
{
	leaf();
	sink = 0;
}

FRAME handler(int number)
{
	for (;;)
		middle();
}

static void ask(int number)
{
	is_asked = 1;
}

int main(int count, char **arguments)
{
	double (*cosine)(double) = 0;

	if (!strcmp(arguments[1], "signal")) {
		signal(SIGUSR1, handler);
		raise(SIGUSR1);
	}

	/* Each child exits before the probe can read its mappings. */
	while (!strcmp(arguments[1], "fork")) {
		if (!fork()) {
			for (int i = 0; i < 10; i++)
				middle();
			_exit(0);
		}
		wait(0);
	}

	/* "wait" computes nothing until SIGUSR1. In every mode, that signal loads a library. */
	signal(SIGUSR1, ask);
	while (!strcmp(arguments[1], "wait") && !is_asked)
		pause();
	for (long rounds = count > 2 ? atol(arguments[2]) : -1; rounds; rounds--) {
		middle();
		if (is_asked && !cosine)
			cosine = dlsym(dlopen("libm.so.6", RTLD_NOW), "cos");
		for (int i = 0; cosine && i < 1000; i++)
			sink = cosine(i);
	}
}
