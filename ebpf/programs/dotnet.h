/* SPDX-License-Identifier: MIT OR GPL-2.0-only
 *
 * Unwinds the frames of CoreCLR 8 to 10, and identifies their methods.
 *
 * The runtime's range section map leads from an address to a heap of JIT-compiled code, or to an assembly with
 * precompiled code. A heap's nibble map leads on to the start of a method, which has a pointer to its description
 * before it. This file reads no metadata: it reports the method's assembly and row, or the address of precompiled code,
 * and a parser finds the name in the assembly's file. Only methods that were generated at run time have a symbol.
 *
 * Managed code keeps frame pointers, except in small methods on x86-64. Inlined methods and stubs are attributed to
 * their caller. A method that was optimised during a call (on-stack replacement) has two frames.
 *
 * Source: the runtime's data contracts ExecutionManager and RuntimeTypeSystem (docs/design/datacontracts).
 */
#pragma once
#include "native.h"

#define RECENT_METHODS_BITS 12
#define FRAGMENTS_MAX 8
#define NIBBLE_WORDS_MAX 512 /* each covers 256 bytes of a method */

/* The Rust side is privileged-probe/src/parser/runtime/dotnet.rs. */
struct dotnet {
	__u64 debugger_table; /* g_dacTable, whose first entry points to the range section map */
	__u64 module_name, dynamic_name;
};

#define DOTNET(w) ((struct dotnet *)(w)->runtime)
#define NOT_MANAGED 2 /* a further result of a step */

enum { MAP_LEVELS = 5, MAP_LAST_SHIFT = 17, FRAGMENT_BEGIN = 8, FRAGMENT_END = 16, FRAGMENT_SECTION = 24 };
enum { SECTION_FLAGS = 16, SECTION_HEAP = 40, SECTION_IS_HEAP = 2, SECTION_IS_STUBS = 4 };
enum { HEAP_MAP_BASE = 32, HEAP_NIBBLE_MAP = 40, HEADER_METHOD = 24, STUB_KIND_MAX = 15 };
enum { METHOD_KIND_MASK = 7, METHOD_IS_DYNAMIC = 7, METHOD_LOW_ROW_BITS = 12 };
enum { CHUNK_BYTES = 24, CHUNK_HIGH_ROW = 18, TYPE_MODULE = 24 };

/* These results of dotnet_code cannot be frames. */
enum { CODE_FOREIGN = 0, CODE_STUB = 1, CODE_BY_ADDRESS = 2 };

/* CPUs share the entries without a lock. `check` is the XOR of the key and the values, which detects a torn entry. */
struct recent_method {
	__u64 check, frame, frameless_bytes;
};

/* Cached results of dotnet_code. A hit saves about twenty reads of the process. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1 << RECENT_METHODS_BITS);
	__type(key, __u32);
	__type(value, struct recent_method);
} recent_methods SEC(".maps");

/* Returns the range section that contains an address, or 0. The lowest bit of a pointer marks collectible code. */
VERIFIED_ALONE __u64 dotnet_section(__u64 address)
{
	WALK(w, 0);
	__u64 next = word(DOTNET(w)->debugger_table);

	for (int level = MAP_LEVELS - 1; next && level >= 0; level--)
		next = word(next + 8 * (address >> (MAP_LAST_SHIFT + 8 * level) & 255)) & ~1ull;

	REPEAT(i, FRAGMENTS_MAX) {
		if (!next)
			break;
		if (word(next + FRAGMENT_BEGIN) <= address && address < word(next + FRAGMENT_END))
			return word(next + FRAGMENT_SECTION);
		next = word(next) & ~1ull;
	}
	return 0;
}

/* Returns the last start of a method at or before `offset` that a word of the nibble map records, or -1.
 *
 * Each nibble covers 32 bytes, the highest first, and holds 1 plus a quarter of the start within them. Since .NET 10, a
 * word that lies wholly within a method holds that method's start instead, marked by a lowest nibble above 8. */
VERIFIED_ALONE __s64 dotnet_start_in_word(__u32 nibbles, __u64 covered, __u64 offset)
{
	if ((nibbles & 15) > 8)
		return (nibbles & ~15u) + 4 * ((nibbles & 15) - 9);

	for (int i = 7; i >= 0; i--, nibbles >>= 4) {
		__u64 start = covered + 32 * i + 4 * (nibbles & 15) - 4;

		if (nibbles & 15 && start <= offset)
			return start;
	}
	return -1;
}

/* Returns the start of the code that contains an address of a heap, or 0. */
VERIFIED_ALONE __u64 dotnet_code_start(__u64 heap, __u64 address)
{
	__u64 base = word(heap + HEAP_MAP_BASE), map = word(heap + HEAP_NIBBLE_MAP), offset = address - base;

	REPEAT(i, NIBBLE_WORDS_MAX) {
		__u64 index = offset / 256 - i;
		__s64 start;

		if (i > offset / 256)
			break;
		start = dotnet_start_in_word(peek(map + 4 * index, 4), 256 * index, offset);
		if (start >= 0)
			return base + start;
	}
	return 0;
}

/* Returns the frame of a method description, or CODE_BY_ADDRESS if its assembly is not in a known file. */
VERIFIED_ALONE __u64 dotnet_method(__u64 method)
{
	WALK(w, CODE_BY_ADDRESS);
	/* The first word has the low bits of the row, the distance to the chunk in words, a slot and the flags. */
	__u64 head = word(method), chunk = method - CHUNK_BYTES - 8 * (__u8)(head >> 16), name, row;
	__u64 row_mask = (1 << METHOD_LOW_ROW_BITS) - 1;

	if ((head >> 48 & METHOD_KIND_MASK) == METHOD_IS_DYNAMIC) {
		name = word(method + DOTNET(w)->dynamic_name);
		method = symbol_frame(w, method, name) & ~(1ull << METHOD_SHIFT);
		if (begin_symbol(method))
			send_symbol(copy_text(TEXT_NAME, name, 64, ENCODING_UTF8));
		return method;
	}

	/* A module's name points into the metadata in its mapped file. */
	name = word(word(word(chunk) + TYPE_MODULE) + DOTNET(w)->module_name);
	row = (peek(chunk + CHUNK_HIGH_ROW, 2) & row_mask) << METHOD_LOW_ROW_BITS | (head & row_mask);
	if (!find_mapping(w->process, name)) {
		w->sample.needs_scan = 1;
		return CODE_BY_ADDRESS;
	}
	if (row >> METHOD_ROW_BITS || name / PAGE_BYTES >> (METHOD_SHIFT - METHOD_ROW_BITS))
		return CODE_BY_ADDRESS;
	return w->language << LANGUAGE_SHIFT | 1ull << METHOD_SHIFT | name / PAGE_BYTES << METHOD_ROW_BITS | row;
}

/* Returns the frame of the code at an address, or one of CODE_*. Sets `cursor` to the start of a method, or to 0. */
VERIFIED_ALONE __u64 dotnet_code(__u64 address)
{
	WALK(w, CODE_FOREIGN);
	__u64 section = dotnet_section(address), flags, header;

	w->cursor = 0;
	if (!section)
		return CODE_FOREIGN;

	flags = peek(section + SECTION_FLAGS, 4);
	if (!(flags & SECTION_IS_HEAP))
		return flags & SECTION_IS_STUBS ? CODE_STUB : CODE_BY_ADDRESS;

	w->cursor = dotnet_code_start(word(section + SECTION_HEAP), address);
	if (!w->cursor) {
		count(COUNT_BAD_FRAME);
		return CODE_BY_ADDRESS;
	}

	/* A block of stubs has its kind in place of the pointer to the header. */
	header = word(w->cursor - 8);
	return header <= STUB_KIND_MAX ? CODE_STUB : dotnet_method(word(header + HEADER_METHOD));
}

/* Returns what dotnet_code returns, and sets `cursor` to what dotnet_frameless_bytes returns. */
static __always_inline __u64 dotnet_describe(struct walk *w, __u64 address)
{
	__u64 frame = dotnet_code(address);

	w->cursor = frame <= CODE_STUB ? 0 : dotnet_frameless_bytes(w->ip, w->cursor);
	return frame;
}

/* Does the same for a call, which most samples of a process share. */
static __always_inline __u64 dotnet_describe_caller(struct walk *w, __u64 address)
{
	__u64 key = cache_key(w, address), frame;
	volatile struct recent_method *recent = element(&recent_methods, key % (1 << RECENT_METHODS_BITS));

	if (!recent)
		return CODE_FOREIGN;

	frame = recent->frame;
	w->cursor = recent->frameless_bytes;
	if (recent->check != (key ^ frame ^ w->cursor)) {
		frame = dotnet_describe(w, address);
		recent->frame = frame;
		recent->frameless_bytes = w->cursor;
		recent->check = key ^ frame ^ w->cursor;
	}
	return frame;
}

/* Pushes the frame at `ip` and steps to its caller, or returns NOT_MANAGED. `place` is the result of look_up. */
VERIFIED_ALONE int dotnet_step(__u64 address, int exact, __u64 place)
{
	WALK(w, DONE);
	__u64 frame = exact ? dotnet_describe(w, address) : dotnet_describe_caller(w, address);
	__s64 bytes = w->cursor;
	/* Code that seems to use no stack may have a prologue of another form, so its return address is checked. */
	int is_frameless = bytes > 0 || (exact && bytes == 0 && dotnet_section(leaf_return_address(w)));

	/* The write barrier is a stub that lies in no section and in no file. */
	if (frame == CODE_FOREIGN && (!is_frameless || place & HAS_ROWS))
		return NOT_MANAGED;

	if (frame == CODE_BY_ADDRESS) {
		w->sample.needs_scan |= !(place & IS_MAPPED);
		/* User space takes all but the first native frame for return addresses. */
		frame = (address + (w->sample.user_frames != 0)) & VALUE_MASK;
	}
	if (frame > CODE_STUB && push(frame))
		return DONE;

	if (!is_frameless)
		return step_by_frame_pointer(w, 1);
	w->sp += bytes;
	return pop_leaf(w);
}
