/* SPDX-License-Identifier: MIT OR GPL-2.0-only
 *
 * The registers, frames and instructions of x86-64. ../arch.h describes the names that it defines.
 *
 * Sources: System V psABI for x86-64, sections 3.4.1 and 3.7; the kernel's arch/x86/include/uapi/asm.
 */
#pragma once

enum { REGISTER_FP = 4, REGISTER_IP = 16, REGISTER_MODE = 17, REGISTER_SP = 19, REGISTER_LR = 0 /* unused */ };
enum { HAS_LINK_REGISTER = 0, FRAME_RECORD_IS_AT_TOP = 1, THREAD_ID_DISTANCE_MAX = 0 };
enum { PUSH_RBP = 0x55, POP_RBP = 0x5d, RET = 0xc3, CALL = 0xe8, CALL_R10 = 0xd2ff41 };

#define STUB_FRAME_WORDS_MAX 256
#define PUSHES_MAX 8

struct task_struct___x86 {
	struct thread_struct {
		unsigned long fsbase;
	} CO_RE thread;
} CO_RE;

static __always_inline int is_user_mode(__u64 cs)
{
	return (cs & 3) == 3;
}

static __always_inline __u64 thread_pointer(void)
{
	struct task_struct___x86 *task = (void *)bpf_get_current_task();

	return BPF_CORE_READ(task, thread.fsbase);
}

static __always_inline __u64 thread_local_word(__u64 pointer, __u64 n)
{
	return pointer - 8 - 8 * n;
}

/* The C library provides this code, and gives it a rule. */
static __always_inline int is_signal_return(__u64 ip)
{
	return 0;
}

static __always_inline long read_signal_frame(struct walk *w)
{
	/* In struct rt_sigframe without its return address, uc_flags, uc_link and uc_stack take 40 bytes and the registers
	 * of sigcontext follow. rbp is the eleventh register, and rsp and rip are five and six words after it. */
	__u64 saved[7];

	if (bpf_probe_read_user(saved, sizeof(saved), (void *)(w->sp + 40 + 10 * 8)))
		return 1;

	w->fp = saved[0];
	w->sp = saved[5];
	w->ip = saved[6];
	return 0;
}

static __always_inline __u64 leaf_return_address(struct walk *w)
{
	return word(w->sp);
}

static __always_inline int pop_leaf(struct walk *w)
{
	return pop_frame(w, 8, 0);
}

/* A method with a frame record begins by pushing rbp. A small one may only push other registers and allocate its frame,
 * even if it makes calls. The start of precompiled code is unknown (0), but its small methods have rules. */
VERIFIED_ALONE __s64 dotnet_frameless_bytes(__u64 ip, __u64 start)
{
	__u64 next = peek(ip, 1), bytes = 0;

	if (next == RET || (start ? ip == start : next == PUSH_RBP))
		return 0;
	if (!start || peek(start, 1) == PUSH_RBP)
		return -1;

	REPEAT(i, PUSHES_MAX) {
		__u64 code = word(start), has_prefix = (__u8)code == 0x41;

		if (start >= ip)
			break;
		if ((code & 0xffffff) == 0xec8348) /* sub rsp, N */
			return bytes + (__u8)(code >> 24);
		if ((code & 0xffffff) == 0xec8148)
			return bytes + (__u32)(code >> 24);
		if ((code >> 8 * has_prefix & 0xf8) != 0x50) /* push */
			break;
		start += 1 + has_prefix;
		bytes += 8;
	}
	return bytes;
}

/* Returns whether a `sub rsp, N` begins within the last 40 bytes. */
VERIFIED_ALONE int has_allocated_frame(__u64 ip)
{
	REPEAT(i, 37) {
		if ((peek(ip - 4 - i, 3) | 0x200) == 0xec8348)
			return 1;
	}
	return 0;
}

/* Returns how many bytes of its frame an interrupted method has on the stack, including the return address. */
static __always_inline __u64 jvm_interrupted_size(__u64 ip, __u64 frame_complete, __u64 size)
{
	__u64 code = word(ip), first = code & 0xff, two = code & 0xffff, three = code & 0xffffff;

	if (ip < frame_complete)
		return has_allocated_frame(ip) ? size : peek(ip - 1, 1) == PUSH_RBP ? 16 : 8;
	if (first == POP_RBP)
		return 16;

	/* The safepoint poll between `pop rbp` and `ret` is `cmp rsp, [r15+N]; ja` since JDK 16, and a `test` before. */
	if (first == RET || three == 0xa73b49 || three == 0x673b49 || (__u32)code == 0xc3028541)
		return 8;
	if ((two == 0x870f || two == 0x0585) && (__u8)(code >> 48) == RET)
		return 8;
	return three == 0x978b4d && peek(ip + 10, 1) == RET ? 8 : size;
}

VERIFIED_ALONE int jvm_pop_interrupted(__u64 code, __u64 frame_complete, __u64 size)
{
	WALK(w, DONE);

	size = jvm_interrupted_size(w->ip, frame_complete, size);
	return pop_frame(w, size, size >= 16 && w->ip >= frame_complete);
}

/* Returns whether `address` follows a `call` whose target lies in `blob`, at or before `ip`. */
VERIFIED_ALONE int jvm_returns_from(__u64 blob, __u64 address)
{
	WALK(w, 0);
	__u64 target;

	if (!jvm_blob(address))
		return 0;

	if (peek(address - 3, 3) == CALL_R10)
		target = word(address - 11); /* the operand of the preceding `mov r10` */
	else if (peek(address - 5, 1) == CALL)
		target = address + (__s32)peek(address - 4, 4);
	else
		return 0;
	return blob <= target && target <= w->ip;
}

/* Restores the frame pointer of an interrupted stub. Hashes and ciphers use rbp for data and realign their stack, so
 * their frame is found by its return address. */
VERIFIED_ALONE int jvm_find_stub_frame(__u64 blob)
{
	WALK(w, 0);

	if (w->fp - w->sp < 8 * STUB_FRAME_WORDS_MAX && jvm_blob(word(w->fp + 8)))
		return 0;

	REPEAT(i, STUB_FRAME_WORDS_MAX) {
		if (jvm_returns_from(blob, word(w->sp + 8 * i + 8))) {
			w->fp = w->sp + 8 * i;
			break;
		}
	}
	return 0;
}

static __always_inline int jvm_pop_irregular_stub(__u64 blob, int exact, __s64 size)
{
	WALK(w, 0);

	/* Dispatch stubs have no frame, and neither do other stubs while a return address is on top of the stack. */
	if (exact && jvm_blob(word(w->sp))) {
		pop_leaf(w);
		return 1;
	}
	if (size > 0)
		return 0;
	if (exact)
		jvm_find_stub_frame(blob);

	/* The barrier at the entry of a method pushes -1 between the return address and its frame. */
	if (w->fp < w->sp || word(w->fp + 8) != ~0ull)
		return 0;
	w->sp = w->fp;
	w->fp = word(w->fp);
	pop_frame(w, 24, 0);
	return 1;
}
