/* SPDX-License-Identifier: MIT OR GPL-2.0-only
 *
 * Unwinds native frames. Each step finds the mapping and row of the program counter, and computes the caller's frame
 * from the row's rule. Without a row, the step uses the frame pointer. A wrong table can only cause a wrong stack,
 * never an invalid access.
 *
 * Sources: DWARF 5, section 6.4, and the ABIs that the headers in arch/ name.
 */
#pragma once
#include "arch.h"

#define MAPPING_STEPS 11 /* 2^11 > MAPPINGS_MAX */
#define ROW_STEPS 17     /* 2^17 > the rows of a page */
/* Assembly that keeps its frame's address in a scratch register calls only helpers that leave the register alone. So
 * the sample's registers hold for the sampled function and its caller. */
#define FRAMES_WITH_REGISTERS 2
/* Code without rows that this many frame pointers have led through keeps them, so a zero marks its outermost frame. */
#define FRAME_POINTER_CHAIN_MIN 2

enum { PROCESS_SPACE, PROCESS_MAPPINGS, PROCESS_LANGUAGE, PROCESS_CELLS };
enum { MAPPING_START, MAPPING_END, MAPPING_BIAS, MAPPING_FILE, MAPPING_CELLS };
enum { FILE_FIRST_PAGE, FILE_PAGES, FILE_RULES, FILE_WORDS };

/* Returns the first cell of a process, or 0. An entry from before an exec is ignored. */
VERIFIED_ALONE __u64 find_process(__u32 tgid, __u64 space)
{
	REPEAT(i, BUCKET_CELLS) {
		__u64 entry = cell(CELL_DIRECTORY + tgid % BUCKETS * BUCKET_CELLS + i);

		if (entry >> 32 == tgid)
			return cell((__u32)entry + PROCESS_SPACE) == space ? (__u32)entry : 0;
	}
	return 0;
}

/* Returns the first cell of the mapping that contains an address, or 0. */
VERIFIED_ALONE __u64 find_mapping(__u64 process, __u64 address)
{
	__u64 found = process + PROCESS_CELLS, left = cell(process + PROCESS_MAPPINGS);

	if (!left)
		return 0;
	REPEAT(i, MAPPING_STEPS) {
		__u64 half = left / 2;

		if (!half)
			break;
		if (cell(found + half * MAPPING_CELLS + MAPPING_START) <= address)
			found += half * MAPPING_CELLS;
		left -= half;
	}
	return cell(found + MAPPING_START) <= address && address < cell(found + MAPPING_END) ? found : 0;
}

VERIFIED_ALONE __u64 file_word(__u64 file, __u64 index)
{
	return (__u32)(cell(file + index / 2) >> index % 2 * 32);
}

/* Returns the cell of the rule for an ELF address, or 0. */
VERIFIED_ALONE __u32 find_rule(__u64 file, __u64 address)
{
	__u64 page = (address >> 16) - file_word(file, FILE_FIRST_PAGE), low, high;

	if (page >= file_word(file, FILE_PAGES))
		return 0;
	low = file_word(file, FILE_WORDS + page);
	high = file_word(file, FILE_WORDS + page + 1);
	REPEAT(i, ROW_STEPS) {
		__u64 middle = (low + high) / 2;

		if (low >= high)
			break;
		if ((__u16)file_word(file, middle) <= (__u16)address)
			low = middle + 1;
		else
			high = middle;
	}
	/* The last row at or before the address applies, even if it belongs to an earlier page. */
	if (low <= file_word(file, FILE_WORDS))
		return 0;
	return file + file_word(file, FILE_RULES) + (file_word(file, low - 1) >> 16);
}

#define RULE_CELL_MASK ((1ull << 28) - 1) /* the table has at most 2^27 cells */
#define IS_MAPPED (1ull << 28)
#define HAS_ROWS (1ull << 29)
#define KEY_SHIFT 30

/* Returns the key under which a result for an address of the sampled process is cached. */
static __always_inline __u64 cache_key(struct walk *w, __u64 address)
{
	/* New mappings arrive in a new block. That may reuse the cell of an earlier one, so keys also change every 4 s. */
	return mix(w->sample.space ^ address, w->process ^ w->sample.time_ns >> 32 << 32);
}

/* Returns the cell of the rule for an address of the sampled process, combined with IS_MAPPED and HAS_ROWS. */
VERIFIED_ALONE __u64 look_up(__u64 address)
{
	WALK(w, 0);
	__u64 key = cache_key(w, address);
	__u64 *recent = element(&recent_rules, key % (1 << RECENT_RULES_BITS)), found, mapping, file;

	if (!recent)
		return 0;
	found = *(volatile __u64 *)recent;
	if (found >> KEY_SHIFT == key >> KEY_SHIFT)
		return found;
	mapping = find_mapping(w->process, address);
	if (!mapping)
		return 0;
	found = key >> KEY_SHIFT << KEY_SHIFT | IS_MAPPED;
	file = cell(mapping + MAPPING_FILE);
	if (file)
		found |= HAS_ROWS | find_rule(file, address - cell(mapping + MAPPING_BIAS));
	return *recent = found;
}

/* Returns the rule in a result of look_up. */
static __always_inline struct rule rule_of(__u64 place)
{
	union {
		__u64 bits;
		struct rule rule;
	} found = { place & RULE_CELL_MASK ? cell(place & RULE_CELL_MASK) : 0 };

	return found.rule;
}

/* Steps by frame pointer where no row is known. A zero marks the outermost frame, but only in code that keeps frame
 * pointers. In a hole of an existing table, or before the first step, a zero means nothing. */
static __always_inline int step_by_frame_pointer(struct walk *w, int has_rows)
{
	__u64 frame = w->fp, record[2];

	if (!frame && !has_rows && w->sample.gaps)
		return stop(w, END_COMPLETE);

	w->sample.gaps += 1;
	if (frame < w->sp || bpf_probe_read_user(record, sizeof(record), (void *)frame))
		return stop(w, has_rows ? END_GAP : END_FRAME_POINTER);

	w->fp = record[0];
	w->sp = frame + 16;
	w->sp_is_guess = !FRAME_RECORD_IS_AT_TOP;
	return return_to(w, record[1]);
}

VERIFIED_ALONE int step_over_signal(void)
{
	WALK(w, DONE);

	if (read_signal_frame(w))
		return stop(w, END_READ_FAULT);
	w->exact = 1;
	return CONTINUE;
}

/* Returns whether a sampled function without a rule has left its return address in the link register. After a call of
 * its own, the register would point into the function, which has no rule. */
static __always_inline int is_frameless_leaf(struct walk *w)
{
	if (!HAS_LINK_REGISTER || !w->lr || (word(w->fp + 8) & address_mask) == w->lr)
		return 0;
	return rule_of(look_up(w->lr - 1)).kind != RULE_GAP;
}

/* Steps out of code for which no rule is known. */
static __always_inline int step_over_gap(struct walk *w, int has_rows)
{
	if (!w->sp_is_guess && is_signal_return(w->ip))
		return step_over_signal();

	if (is_frameless_leaf(w)) {
		w->sp_is_guess = 1;
		return return_to(w, w->lr);
	}
	if (!w->fp && w->gaps_in_a_row >= FRAME_POINTER_CHAIN_MIN)
		return stop(w, END_COMPLETE);
	return step_by_frame_pointer(w, has_rows);
}

/* Corrects a guessed stack pointer. A function that has saved a frame record has made the frame pointer point to it. */
static __always_inline void recover_stack_pointer(struct walk *w, struct rule rule)
{
	__s64 slot = rule.frame_pointer;
	__u64 sp = slot < 0 ? w->fp - 8 * slot - rule.offset : w->fp - 8 * (slot - 1);

	if (slot != SLOT_UNCHANGED && slot + 1 == rule.return_address && sp >= w->sp)
		w->sp = sp;
}

static __always_inline long read_slot(__u64 *to, __s64 slot, __u64 cfa, __u64 base)
{
	return read_word(to, slot < 0 ? cfa + 8 * slot : base + 8 * (slot - 1));
}

/* Applies a rule that computes the CFA. */
static __always_inline int step_by_frame_address(struct walk *w, struct rule rule, __u64 depth)
{
	__u64 base, cfa, caller = w->lr;

	if (!FRAME_RECORD_IS_AT_TOP && w->sp_is_guess && rule.base == REGISTER_SP)
		recover_stack_pointer(w, rule);

	if (rule.base == REGISTER_SP)
		base = w->sp;
	else if (rule.base == REGISTER_FP)
		base = w->fp;
	else if (depth < FRAMES_WITH_REGISTERS)
		base = saved_register(rule.base);
	else
		return stop(w, END_UNSUPPORTED);

	if (rule.kind == RULE_OFFSET) {
		cfa = base + rule.offset;
	} else if (rule.kind == RULE_PLT) {
		cfa = base + ((w->ip & 15) >= rule.offset ? 16 : 8);
	} else {
		if (read_word(&cfa, (rule.kind == RULE_INDEXED ? w->sp + 8 * base : base) + rule.stored_at))
			return stop(w, END_READ_FAULT);
		cfa += rule.addend;
	}

	/* The stack grows down, so a caller's frame that is not above this one is corrupt and could cause a cycle. Only a
	 * function whose return address is in the link register can do without a frame. */
	if (cfa < w->sp || (cfa == w->sp && rule.return_address != SLOT_UNCHANGED))
		return stop(w, END_READ_FAULT);
	if (rule.return_address == SLOT_UNCHANGED ? !caller : read_slot(&caller, rule.return_address, cfa, base))
		return stop(w, END_READ_FAULT);

	if (rule.frame_pointer == SLOT_LOST)
		w->fp = 0;
	else if (rule.frame_pointer != SLOT_UNCHANGED && read_slot(&w->fp, rule.frame_pointer, cfa, base))
		return stop(w, END_READ_FAULT);

	w->sp = cfa;
	w->sp_is_guess = 0;
	return return_to(w, caller);
}

static __always_inline int step_by_rule(struct walk *w, struct rule rule, __u64 depth)
{
	switch (rule.kind) {
	case RULE_OFFSET:
	case RULE_STORED:
	case RULE_INDEXED:
	case RULE_PLT:
		return step_by_frame_address(w, rule, depth);
	case RULE_GO:
		if (!w->fp)
			return stop(w, END_COMPLETE);
		/* The runtime switches to system stacks, which may lie above the stack of the goroutine. */
		w->sp = 0;
		return step_by_frame_pointer(w, 1);
	case RULE_SIGNAL:
		return step_over_signal();
	case RULE_END:
		return stop(w, END_COMPLETE);
	default:
		return stop(w, END_UNSUPPORTED);
	}
}
