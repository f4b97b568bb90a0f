/* SPDX-License-Identifier: MIT OR GPL-2.0-only
 *
 * The maps, the state of one stack walk, and the helpers that the unwinders of all languages share.
 *
 * Functions marked VERIFIED_ALONE are global. The verifier checks each once for any arguments, so calling one in a loop
 * adds almost no verification cost. This replaces bpf_loop (5.17) and tail calls. They take no pointers, and get the
 * state with WALK(). Most kernels allow 8 nested calls, and Java and Python use all of them; `make kernels` detects a
 * ninth.
 *
 * User space accesses the maps through shared memory, because before 5.19 kernel.unprivileged_bpf_disabled blocks every
 * bpf(2) call of a process that has dropped CAP_BPF.
 */
#pragma once
#include "abi.h"

#define VERIFIED_ALONE __attribute__((noinline))
#define REPEAT(i, times) _Pragma("nounroll") for (int i = 0; i < (times); i++)
/* Hides a value's origin from the optimiser, so that the following bounds check applies to the register that is used.
 * Otherwise clang may check a copy, and the verifier sees an unbounded original. */
#define bounded(number) asm volatile("" : "+r"(number))

#define FRAMES_MAX (KERNEL_FRAMES_MAX + USER_FRAMES_MAX)
#define NATIVE_FRAMES_MAX 384
#define INTERPRETED_FRAMES_MAX 256
#define NEW_SYMBOLS_MAX 32 /* per sample; the rest are sent with later samples */
#define ANNOUNCED_BITS 16
#define RECENT_RULES_BITS 12
#define RECENT_REPORTS_BITS 12
#define HEAPS_MAX 4
#define PAGE_ZERO 4096 /* nothing is ever mapped below: vm.mmap_min_addr */
#define BOUNDARY (1ull << BOUNDARY_SHIFT)
#define VALUE_MASK (BOUNDARY - 1)

/* The loader sets this to the bits that a user address can have. */
const volatile __u64 address_mask = ~0ull;

/* Results of one step of a loop. */
enum { CONTINUE, DONE };

struct code_heap {
	__u64 low, high, segment_map, segment_shift;
};

/* A routine in a blob of HotSpot's stubs. */
struct stub {
	__u64 name, begin, end;
};

struct walk {
	__u64 ip, sp, fp;
	__u64 lr;            /* the link register on arm64, or 0 once it is no longer known */
	__u64 sp_is_guess;   /* whether sp is only the end of a frame record, and may lie below the caller's */
	__u64 registers;     /* the kernel address of the thread's saved user registers */
	__u64 process;       /* the process's first cell in the table */
	__u64 exact;         /* whether ip is the current instruction and not a return address */
	__u64 gaps_in_a_row;
	__u64 new_symbols;
	__u64 language;
	__u64 runtime[RUNTIME_WORDS];
	__u64 runtime_space; /* the address space that `runtime` and `heaps` were read from */
	struct code_heap heaps[HEAPS_MAX];
	__u64 compiled_name; /* the address of the name that the blobs of compiled methods have */
	struct stub stub;    /* the routine that was sampled last */
	__u64 cursor;        /* position within a line table or a list of scopes */
	__u64 line_steps;
	__u64 sleep_second, sleeps_walked;
	__u64 stack_tops[NATIVE_FRAMES_MAX]; /* where each native frame ends */
	struct connection connection;
	struct missing_page missing_page;
	struct symbol symbol;
	struct sample sample;
};

#define CELLS(name, entries, flags)               \
	struct {                                  \
		__uint(type, BPF_MAP_TYPE_ARRAY); \
		__uint(max_entries, entries);     \
		__uint(map_flags, flags);         \
		__type(key, __u32);               \
		__type(value, __u64);             \
	} name SEC(".maps")

/* The loader sets the sizes of these two maps. */
CELLS(table, 1, BPF_F_MMAPABLE);
CELLS(counters, 1, BPF_F_MMAPABLE);
/* The hashes of the symbols that were sent. A collision only causes a symbol to be sent again. */
CELLS(announced, 1 << ANNOUNCED_BITS, 0);
/* Cached results of look_up, each with 34 bits of its key. A hit saves two binary searches. */
CELLS(recent_rules, 1 << RECENT_RULES_BITS, 0);
/* The hashes of recent reports. A collision only causes a report to be repeated. */
CELLS(recent_reports, 1 << RECENT_REPORTS_BITS, 0);

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, PAGE_SETS * PAGE_WAYS);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct page_copy);
} page_copies SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 1 << 20); /* the loader sets max(1 MiB, 64 KiB x CPUs) */
} samples SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct walk);
} walks SEC(".maps");

static __always_inline void *element(void *map, __u32 index)
{
	return bpf_map_lookup_elem(map, &index);
}

#define WALK(w, otherwise)                   \
	struct walk *w = element(&walks, 0); \
	if (!w)                              \
		return otherwise

VERIFIED_ALONE __u64 cell(__u64 index)
{
	__u64 *value = element(&table, index);

	return value ? *value : 0;
}

/* Each CPU has its own cells and both programs run with interrupts disabled, so a non-atomic add is exact. */
VERIFIED_ALONE __u64 count(__u32 which)
{
	__u64 *value = element(&counters, bpf_get_smp_processor_id() * COUNTERS + which);

	return value ? ++*value : 0;
}

static __always_inline __u64 mix(__u64 a, __u64 b)
{
	__u64 mixed = a ^ (b * 0x9e3779b97f4a7c15ull);

	mixed ^= mixed >> 32;
	mixed *= 0xd6e8feb86659fd93ull;
	return mixed ^ (mixed >> 32);
}

/* Returns 1 at most once per second for a key. */
static __always_inline int is_due(struct walk *w, __u64 key)
{
	__u64 *last = element(&recent_reports, key >> (64 - RECENT_REPORTS_BITS));

	key ^= w->sample.time_ns >> 30;
	if (!last || *last == key)
		return 0;
	*last = key;
	return 1;
}

/* Reads up to TEXT_BYTES from the sampled process, and returns 1 on success.
 *
 * A JVM keeps names in mapped files and rarely touches them, so the kernel evicts those pages or never loads them. They
 * are read from a copy, which user space makes from the file on request. */
static __always_inline int read_process(void *to, __u64 bytes, __u64 address)
{
	__u64 offset = address % PAGE_BYTES, key;

	if (!bpf_probe_read_user(to, bytes, (void *)address))
		return 1;
	WALK(w, 0);
	if (w->language != LANGUAGE_JAVA || address < PAGE_ZERO)
		return 0;
	key = mix(address - offset, w->sample.space);
	REPEAT(i, PAGE_WAYS) {
		struct page_copy *copy = element(&page_copies, key % PAGE_SETS * PAGE_WAYS + i);

		if (copy && copy->key == key) {
			copy->used_ns = w->sample.time_ns;
			return !bpf_probe_read_kernel(to, bytes, copy->bytes + offset);
		}
	}
	if (is_due(w, key)) {
		w->missing_page = (struct missing_page){ w->sample.tgid, address - offset, key };
		bpf_ringbuf_output(&samples, &w->missing_page, sizeof(w->missing_page), BPF_RB_NO_WAKEUP);
	}
	return 0;
}

/* Reads a number of up to 8 bytes from the sampled process. Returns 0 if it is unreadable. */
VERIFIED_ALONE __u64 peek(__u64 address, __u64 bytes)
{
	__u64 value = 0;

	if (bytes <= sizeof(value))
		read_process(&value, bytes, address);
	return value;
}

static __always_inline __u64 word(__u64 address)
{
	return peek(address, 8);
}

static __always_inline long read_word(__u64 *to, __u64 address)
{
	return bpf_probe_read_user(to, sizeof(*to), (void *)address);
}

/* Returns a register as it was when the thread entered the kernel. */
VERIFIED_ALONE __u64 saved_register(__u64 index)
{
	WALK(w, 0);
	__u64 value = 0;

	if (index < bpf_core_type_size(struct pt_regs) / 8)
		bpf_probe_read_kernel(&value, sizeof(value), (void *)(w->registers + 8 * index));
	return value;
}

static __always_inline int stop(struct walk *w, enum end end)
{
	w->sample.end = end;
	return DONE;
}

/* Continues the walk at a return address, from which the signature of pointer authentication is removed. */
static __always_inline int return_to(struct walk *w, __u64 address)
{
	w->ip = address & address_mask;
	w->lr = 0;
	if (w->ip < PAGE_ZERO)
		return stop(w, w->ip ? END_BAD_PC : END_COMPLETE);
	return CONTINUE;
}

/* Steps out of a frame of known size, which ends with the return address and may have the frame pointer below that. */
static __always_inline int pop_frame(struct walk *w, __u64 size, int has_frame_pointer)
{
	w->sp += size;
	if (has_frame_pointer)
		w->fp = word(w->sp - 16);
	return return_to(w, word(w->sp - 8)) ? stop(w, END_BAD_PC) : CONTINUE;
}

static __always_inline int fault(enum counter why)
{
	count(why);
	return DONE;
}

VERIFIED_ALONE int push(__u64 frame)
{
	WALK(w, DONE);
	__u64 slot = (__u64)w->sample.kernel_frames + w->sample.user_frames;

	bounded(slot);
	if (slot >= FRAMES_MAX || w->sample.user_frames >= USER_FRAMES_MAX)
		return stop(w, END_DEPTH);
	w->sample.frames[slot] = frame;
	w->sample.user_frames += 1;
	return CONTINUE;
}

VERIFIED_ALONE int mark_boundary(__u64 user_frame)
{
	WALK(w, 0);
	__u64 slot = w->sample.kernel_frames + user_frame;

	bounded(slot);
	if (slot < FRAMES_MAX)
		w->sample.frames[slot] |= BOUNDARY;
	return 0;
}

/* Returns the index of the native frame that contains an address of the C stack, or `native_frames` if none does. */
VERIFIED_ALONE __u64 frame_around(__u64 address, __u64 native_frames)
{
	WALK(w, 0);

	REPEAT(i, NATIVE_FRAMES_MAX) {
		if (i >= native_frames || address < w->stack_tops[i])
			return i;
	}
	return native_frames;
}

/* Returns the frame ID of a symbol. `check` must differ if the object's address is reused for another function. */
static __always_inline __u64 symbol_frame(struct walk *w, __u64 object, __u64 check)
{
	return w->language << LANGUAGE_SHIFT | (mix(mix(object, w->sample.space), check) & VALUE_MASK);
}

static __always_inline __u64 *announcement(__u64 frame)
{
	return element(&announced, mix(frame, 0) >> (64 - ANNOUNCED_BITS));
}

/* Returns 1 if user space lacks this symbol; the caller then copies its texts and calls send_symbol. */
VERIFIED_ALONE int begin_symbol(__u64 frame)
{
	WALK(w, 0);
	__u64 *sent = announcement(frame);

	if (!sent || *sent == mix(frame, cell(CELL_GENERATION)) || w->new_symbols >= NEW_SYMBOLS_MAX)
		return 0;
	w->new_symbols += 1;
	w->symbol.frame = frame;
	w->symbol.line = 0;
	for (int i = 0; i < TEXTS; i++)
		w->symbol.texts[i].bytes = w->symbol.texts[i].encoding = 0;
	return 1;
}

/* Returns 1 on success. A long name is truncated at its end, and a long file name at its beginning. */
VERIFIED_ALONE int copy_text(__u64 which, __u64 address, __u64 bytes, __u64 encoding)
{
	WALK(w, 0);
	struct text *text;

	if (which >= TEXTS || bytes > 0xffff)
		return 0;
	text = &w->symbol.texts[which];
	if (which == TEXT_FILE && bytes > TEXT_BYTES)
		address += bytes - TEXT_BYTES;
	bounded(bytes);
	if (bytes > TEXT_BYTES)
		bytes = TEXT_BYTES;
	if (!read_process(text->data, bytes, address))
		return 0;
	text->bytes = bytes;
	text->encoding = encoding;
	return 1;
}

/* Sends the current symbol. One without a readable name is retried at its next sample. */
VERIFIED_ALONE int send_symbol(int has_name)
{
	WALK(w, DONE);
	__u64 *sent = announcement(w->symbol.frame);

	if (!has_name)
		return fault(COUNT_BAD_NAME);
	if (sent && !bpf_ringbuf_output(&samples, &w->symbol, sizeof(w->symbol), BPF_RB_NO_WAKEUP))
		*sent = mix(w->symbol.frame, cell(CELL_GENERATION));
	return CONTINUE;
}
