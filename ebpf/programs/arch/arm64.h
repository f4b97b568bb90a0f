/* SPDX-License-Identifier: MIT OR GPL-2.0-only
 *
 * The registers, frames and instructions of arm64. ../arch.h describes the names that it defines.
 *
 * A call leaves the return address in x30, so a function needs no frame until it calls another one. The frame record,
 * to which x29 points, may lie anywhere in a frame.
 *
 * Sources: AAPCS64, section 6.4; DWARF for the Arm 64-bit Architecture; the kernel's arch/arm64/include/uapi/asm.
 */
#pragma once

enum { REGISTER_FP = 29, REGISTER_LR = 30, REGISTER_SP = 31, REGISTER_IP = 32, REGISTER_MODE = 33 };
/* With both glibc and musl, a thread's ID is the address of a structure that ends at the thread pointer. */
enum { HAS_LINK_REGISTER = 1, FRAME_RECORD_IS_AT_TOP = 0, THREAD_ID_DISTANCE_MAX = 4096 };

#define RET 0xd65f03c0
#define MOV_X8_SIGRETURN_SVC 0xd4000001d2801168
#define PROLOGUE_INSTRUCTIONS_MAX 24
#define EPILOGUE_INSTRUCTIONS_MAX 8
#define STUB_INSTRUCTIONS_MAX 1024
#define STUB_FRAME_BYTES_MAX 2048

struct task_struct___arm64 {
	struct thread_struct {
		struct {
			unsigned long tp_value;
		} CO_RE uw;
	} CO_RE thread;
} CO_RE;

static __always_inline int is_user_mode(__u64 pstate)
{
	return (pstate & 0x1f) == 0;
}

/* The kernel stores the register at each context switch, so a new program has it after its first one. */
static __always_inline __u64 thread_pointer(void)
{
	struct task_struct___arm64 *task = (void *)bpf_get_current_task();

	return BPF_CORE_READ(task, thread.uw.tp_value);
}

static __always_inline __u64 thread_local_word(__u64 pointer, __u64 n)
{
	return pointer + 16 + 8 * n;
}

/* The vDSO provides this code, and deliberately gives it no rule. */
static __always_inline int is_signal_return(__u64 ip)
{
	return word(ip) == MOV_X8_SIGRETURN_SVC;
}

static __always_inline long read_signal_frame(struct walk *w)
{
	/* In struct rt_sigframe, the siginfo takes 128 bytes and the ucontext 176 before its sigcontext. That has the fault
	 * address, and then the registers in the order of struct pt_regs. */
	__u64 saved[4];

	if (bpf_probe_read_user(saved, sizeof(saved), (void *)(w->sp + 128 + 176 + 8 + 8 * REGISTER_FP)))
		return 1;

	w->fp = saved[0];
	w->lr = saved[1] & address_mask;
	w->sp = saved[2];
	w->ip = saved[3];
	return 0;
}

static __always_inline __u64 leaf_return_address(struct walk *w)
{
	return w->lr;
}

static __always_inline int pop_leaf(struct walk *w)
{
	return return_to(w, w->lr) ? stop(w, END_BAD_PC) : CONTINUE;
}

/* Every method saves a frame record. */
static __always_inline __s64 dotnet_frameless_bytes(__u64 ip, __u64 start)
{
	return ip == start || peek(ip, 4) == RET ? 0 : -1;
}

/* Returns what an instruction adds to sp. */
VERIFIED_ALONE __s64 stack_change(__u32 instruction)
{
	__s64 immediate = (__s64)(instruction >> 10 & 0xfff) << (instruction >> 22 & 1) * 12;
	__s64 slots = (__s32)(instruction << 10) >> 25;

	if ((instruction & 0xff8003ff) == 0x910003ff) /* add sp, sp, #N */
		return immediate;
	if ((instruction & 0xff8003ff) == 0xd10003ff) /* sub sp, sp, #N */
		return -immediate;

	/* These are ldp and stp that update sp, of a pair of X, D or Q registers. */
	if ((instruction & 0xfe8003e0) == 0xa88003e0 || (instruction & 0xfe8003e0) == 0x6c8003e0)
		return 8 * slots;
	return (instruction & 0xfe8003e0) == 0xac8003e0 ? 16 * slots : 0;
}

static __always_inline int loads_frame_record(__u32 instruction)
{
	return (instruction & 0xfe407fff) == 0xa8407bfd; /* ldp x29, x30, [sp ...] */
}

static __always_inline int is_call(__u32 instruction)
{
	return instruction >> 26 == 0x25 || (instruction & 0xfffffc1f) == 0xd63f0000; /* bl, blr */
}

static __always_inline int is_jump(__u32 instruction)
{
	return instruction >> 26 == 0x05; /* b */
}

static __always_inline int leaves_function(__u32 instruction)
{
	return instruction == RET || (instruction & 0xfffffc1f) == 0xd61f0000; /* br */
}

/* The sum is kept in `cursor`, so that the verifier need not follow each of its values. */
VERIFIED_ALONE __u32 add_stack_change(__u64 ip)
{
	WALK(w, 0);
	__u32 instruction = peek(ip, 4);

	w->cursor += stack_change(instruction);
	return instruction;
}

VERIFIED_ALONE int jvm_pop_interrupted(__u64 code, __u64 frame_complete, __u64 size)
{
	WALK(w, DONE);
	__u64 has_record = 0;

	w->cursor = 0;
	/* The prologue leaves x29 and x30 as they were, so only its allocations have to be undone. */
	if (w->ip < frame_complete) {
		REPEAT(i, PROLOGUE_INSTRUCTIONS_MAX) {
			if (w->ip - 4 * i <= code)
				break;
			add_stack_change(w->ip - 4 * i - 4);
		}
		w->sp -= w->cursor;
		return pop_leaf(w);
	}

	/* In the epilogue, the instructions up to the return tell what is left of the frame. */
	REPEAT(i, EPILOGUE_INSTRUCTIONS_MAX) {
		__u32 instruction = add_stack_change(w->ip + 4 * i);

		if (is_call(instruction) || is_jump(instruction))
			break;
		has_record |= loads_frame_record(instruction);
		if (instruction != RET)
			continue;

		if (has_record)
			return pop_frame(w, w->cursor, 1);
		w->sp += w->cursor;
		return pop_leaf(w);
	}
	return pop_frame(w, size, 1);
}

VERIFIED_ALONE int jvm_pop_irregular_stub(__u64 blob, int exact, __s64 size)
{
	WALK(w, 0);
	__u64 caller = exact ? jvm_blob(w->lr) : 0;

	/* A stub that has made a call, or has saved its return address in a record, has a regular frame. */
	if (!caller || caller == blob || size > 0)
		return 0;
	if (w->fp - w->sp < STUB_FRAME_BYTES_MAX && (word(w->fp + 8) & address_mask) == w->lr)
		return 0;

	/* Hashes and ciphers save vector registers without a record, and restore them before they return. */
	w->cursor = 0;
	REPEAT(i, STUB_INSTRUCTIONS_MAX) {
		if (leaves_function(add_stack_change(w->ip + 4 * i)))
			break;
	}
	w->sp += w->cursor;
	pop_leaf(w);
	return 1;
}
