/* Imitates CPython 3.11 with a cycle of two frames. One has unmapped code, the other a huge name and line table. */
#include <pthread.h>

long _PyRuntime[8], PyCode_Type;
const long Py_Version = 0x030b00f0;
static long interpreter[4], thread[24], c_frame[4], frames[2][12], code[32], text[8];

__attribute__((noipa)) void _PyEval_EvalFrameDefault(void)
{
	for (;;)
		asm volatile("" ::: "memory");
}

#define AT(structure, offset, value) structure[(offset) / 8] = (long)(value)

int main(void)
{
	AT(_PyRuntime, 40, interpreter);
	AT(interpreter, 0, interpreter), AT(interpreter, 16, thread);
	AT(thread, 8, thread), AT(thread, 56, c_frame), AT(thread, 152, pthread_self());
	AT(c_frame, 8, frames[0]);
	AT(frames[0], 32, 4096), AT(frames[0], 48, frames[1]);
	AT(frames[1], 32, code), AT(frames[1], 48, frames[0]), AT(frames[1], 56, 1L << 60);
	AT(code, 8, &PyCode_Type), AT(code, 128, text), AT(code, 136, text);
	AT(text, 16, 1L << 40), AT(text, 32, 0x64);
	_PyEval_EvalFrameDefault();
}
