/* Runs JIT-style code in anonymous memory. */
#include <string.h>
#include <sys/mman.h>

int main(void)
{
	void *code = mmap((void *)0x10000000, 4096, PROT_READ | PROT_WRITE | PROT_EXEC,
			  MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0);

	memcpy(code, "\x55\x48\x89\xe5\xeb\xfe", 6); /* push rbp; mov rbp, rsp; jmp . */
	((void (*)(void))code)();
}
