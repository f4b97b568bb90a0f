/* This file is valid as C and as C++. With an argument, the program spends its time in system calls. */
#include <unistd.h>

#define FRAME static __attribute__((noipa)) void
volatile long sink;

FRAME leaf(int in_kernel)
{
	for (int i = 0; i < 1000000; i++)
		sink = sink + (in_kernel ? getppid() : i);
}

FRAME middle(int in_kernel)
{
	leaf(in_kernel);
	sink = 0;
}

int main(int count, char **arguments)
{
	for (;;)
		middle(count > 1);
}
