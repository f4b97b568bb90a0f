/* SPDX-License-Identifier: MIT OR GPL-2.0-only
 *
 * Unwinds and names the frames of HotSpot 8 to 25, inlined methods included.
 *
 * A code heap's segment map leads from an address to its code blob. Compiled methods have no frame pointer. Their blob
 * holds the frame size and a sorted list that maps addresses to chains of inlined methods.
 */
#pragma once
#include "native.h"

#define SEGMENT_HOPS_MAX 64
#define INLINED_MAX 24
#define STUBS_MAX 1024
#define JVM_STATICS 3

/* The Rust side is privileged-probe/src/parser/runtime/hotspot.rs. The JVM fills its table of offsets at startup, so
 * user space passes the address of each entry and jvm_begin reads it. Fields that a version lacks are 0. */
struct jvm {
	__u64 heaps, only_heap, major_version;
	__u64 array_length, array_data, heap_memory, heap_segment_map, heap_segment_shift;
	__u64 space_low, space_high, block_size;
	__u64 blob_name, blob_frame_size, blob_frame_complete, blob_code_begin, blob_code_offset, blob_data_offset;
	__u64 blob_mutable_data, blob_relocation_size;
	__u64 method, stub_offset, original_pc_offset, immutable_data, scopes_begin, scopes_offset;
	__u64 pcs_offset, pcs_end_offset, metadata_offset;
	__u64 pc_size, pc_offset, pc_scope;
	__u64 const_method, constants, name_index, pool_size, pool_holder, pool_file_index;
	__u64 class_name, symbol_length, symbol_body;
	__u64 stubs; /* not an entry, but the address of StubCodeDesc::_list */
};

#define JVM(w) ((struct jvm *)(w)->runtime)
#define LETTERS(a, b, c, d) ((a) | (b) << 8 | (c) << 16 | (d) << 24)
enum { JVM_FRAME_SENDER_SP = -8, JVM_FRAME_METHOD = -24, JVM_FREE_SEGMENT = 255 };

/* Returns 1 once the JVM has created its code heaps. */
VERIFIED_ALONE int jvm_begin(void)
{
	WALK(w, 0);
	struct jvm *jvm = JVM(w);
	__u64 heaps = 0, length = 1;

	REPEAT(i, __builtin_offsetof(struct jvm, stubs) / 8) {
		if (w->runtime[i])
			w->runtime[i] = peek(w->runtime[i], i < JVM_STATICS ? 8 : 2);
	}
	jvm->major_version = jvm->heaps ? peek(jvm->major_version, 4) : 8;
	heaps = jvm->only_heap;
	if (jvm->heaps) {
		length = peek(word(jvm->heaps) + jvm->array_length, 4);
		heaps = word(word(jvm->heaps) + jvm->array_data);
	}
	w->compiled_name = w->stub.end = 0;
	__builtin_memset(w->heaps, 0, sizeof(w->heaps));
	for (int i = 0; i < HEAPS_MAX; i++) {
		__u64 heap = i < length ? word(heaps + 8 * i) : 0;

		if (!heap)
			break;
		w->heaps[i].low = word(heap + jvm->heap_memory + jvm->space_low);
		w->heaps[i].high = word(heap + jvm->heap_memory + jvm->space_high);
		w->heaps[i].segment_map = word(heap + jvm->heap_segment_map + jvm->space_low);
		w->heaps[i].segment_shift = peek(heap + jvm->heap_segment_shift, 4) & 31;
	}
	return w->heaps[0].low != 0;
}

/* Returns the code blob that contains an address, or 0. Each byte of the segment map is the distance to a segment
 * closer to the blob's start. */
VERIFIED_ALONE __u64 jvm_blob(__u64 address)
{
	WALK(w, 0);
	struct code_heap *heap = 0;
	__u64 segment;

	for (int i = 0; i < HEAPS_MAX; i++)
		if (w->heaps[i].low <= address && address < w->heaps[i].high)
			heap = &w->heaps[i];
	if (!heap)
		return 0;
	segment = (address - heap->low) >> heap->segment_shift;
	REPEAT(i, SEGMENT_HOPS_MAX) {
		__u64 back = peek(heap->segment_map + segment, 1);

		if (!back)
			return heap->low + (segment << heap->segment_shift) + JVM(w)->block_size;
		if (back == JVM_FREE_SEGMENT)
			break;
		segment -= back;
	}
	count(COUNT_BAD_FRAME);
	return 0;
}

static __always_inline int jvm_text(struct jvm *jvm, __u64 which, __u64 pointer)
{
	__u64 symbol = word(pointer) & ~1ull, length = peek(symbol + jvm->symbol_length, 2);

	return length && copy_text(which, symbol + jvm->symbol_body, length, ENCODING_UTF8);
}

VERIFIED_ALONE int jvm_push_method(__u64 method)
{
	WALK(w, DONE);
	struct jvm *jvm = JVM(w);
	__u64 constant = word(method + jvm->const_method), id = symbol_frame(w, method, constant);

	if (begin_symbol(id)) {
		__u64 pool = word(constant + jvm->constants), entries = pool + jvm->pool_size;

		if (jvm->pool_file_index)
			jvm_text(jvm, TEXT_FILE, entries + 8 * peek(pool + jvm->pool_file_index, 2));
		send_symbol(jvm_text(jvm, TEXT_CLASS, word(pool + jvm->pool_holder) + jvm->class_name) &&
			    jvm_text(jvm, TEXT_NAME, entries + 8 * peek(constant + jvm->name_index, 2)));
	}
	return push(id);
}

/* Decodes the base-64 number at the cursor. A digit below 192 is the last. Since JDK 20, digits are stored plus one. */
VERIFIED_ALONE __u64 jvm_number(void)
{
	WALK(w, 0);
	__u64 digits = peek(w->cursor, 5), excess = JVM(w)->major_version >= 20, number = 0;

	for (int i = 0; i < 5; i++, digits >>= 8) {
		w->cursor += 1;
		number += ((__u8)digits - excess) << 6 * i;
		if ((__u8)digits < 192)
			break;
	}
	return number;
}

/* Returns the offset of the innermost scope at a code offset, or 0. The first entry at or after that offset applies. */
VERIFIED_ALONE __u64 jvm_scope(__u64 pcs, __u64 bytes, __s64 offset)
{
	WALK(w, 0);
	struct jvm *jvm = JVM(w);
	__u64 entries = bytes / jvm->pc_size, low = 0, high = entries;

	bounded(low);
	REPEAT(i, 17) {
		__u64 middle = (low + high) / 2;

		if (low >= high)
			break;
		if ((__s32)peek(pcs + middle * jvm->pc_size + jvm->pc_offset, 4) < offset)
			low = middle + 1;
		else
			high = middle;
	}
	return low < entries ? peek(pcs + low * jvm->pc_size + jvm->pc_scope, 4) : 0;
}

VERIFIED_ALONE int jvm_push_inlined(__u64 blob, __u64 offset)
{
	WALK(w, DONE);
	struct jvm *jvm = JVM(w);
	/* JDK 23 moved the scopes out of the blob, and JDK 25 moved the methods too. */
	__u64 base = jvm->immutable_data ? word(blob + jvm->immutable_data) : blob;
	__u64 scopes = jvm->scopes_begin ? word(blob + jvm->scopes_begin) : base + peek(blob + jvm->scopes_offset, 4);
	__u64 pcs = base + peek(blob + jvm->pcs_offset, 4);
	__u64 pcs_end = jvm->immutable_data ? scopes : blob + peek(blob + jvm->pcs_end_offset, 4);
	__u64 scope = jvm_scope(pcs, pcs_end - pcs, offset), methods;

	if (jvm->blob_mutable_data)
		methods = word(blob + jvm->blob_mutable_data) + peek(blob + jvm->blob_relocation_size, 4);
	else if (jvm->immutable_data)
		methods = blob + peek(blob + jvm->blob_data_offset, 4) + peek(blob + jvm->metadata_offset, 2);
	else
		methods = blob + peek(blob + jvm->metadata_offset, 4);
	REPEAT(i, INLINED_MAX) {
		if (!scope)
			break;
		w->cursor = scopes + scope;
		scope = jvm_number();
		/* The outermost scope is the compiled method itself, which the caller pushes. */
		if (scope && jvm_push_method(word(methods + 8 * (jvm_number() - 1))))
			return DONE;
	}
	return CONTINUE;
}

static __always_inline int jvm_step_compiled(struct walk *w, __u64 blob, __u64 size, int exact, int has_scopes)
{
	struct jvm *jvm = JVM(w);
	__u64 code = jvm->blob_code_begin ? word(blob + jvm->blob_code_begin) :
					    blob + peek(blob + jvm->blob_code_offset, 4);
	__u64 ip = w->ip;

	/* A deoptimised frame returns to a handler, and keeps its own address in a slot. */
	if (!exact && has_scopes && ip >= blob + peek(blob + jvm->stub_offset, 4))
		ip = word(w->sp + peek(blob + jvm->original_pc_offset, 4));
	if ((has_scopes && jvm_push_inlined(blob, ip - code)) || jvm_push_method(word(blob + jvm->method)))
		return DONE;

	if (exact)
		return jvm_pop_interrupted(code, code + (__s16)peek(blob + jvm->blob_frame_complete, 2), size);
	return pop_frame(w, size, size >= 16);
}

/* Returns the name of the routine at `ip` from the JVM's list of stubs, or 0. */
VERIFIED_ALONE __u64 jvm_stub_name(void)
{
	WALK(w, 0);
	struct stub *stub = &w->stub;
	__u64 next = JVM(w)->stubs ? word(JVM(w)->stubs) : 0, has_index = JVM(w)->major_version == 8;

	REPEAT(i, STUBS_MAX) {
		/* The fields are the next entry, the group, the name, an index in JDK 8, the beginning and the end. */
		__u64 entry[6];

		if (stub->begin <= w->ip && w->ip < stub->end)
			return stub->name;
		if (bpf_probe_read_user(entry, sizeof(entry), (void *)next))
			break;
		next = entry[0];
		*stub = (struct stub){ entry[2], has_index ? entry[4] : entry[3], has_index ? entry[5] : entry[4] };
	}
	return 0;
}

/* Pushes the frames at `ip`, which is within `blob`, and steps to the caller. */
VERIFIED_ALONE int jvm_step(__u64 blob, int exact)
{
	WALK(w, DONE);
	__u64 name = word(blob + JVM(w)->blob_name), frame = w->fp, id;
	__u64 kind = name == w->compiled_name ? LETTERS('n', 'm', 'e', 't') : peek(name, 4);
	__s64 size = (__s64)(__s32)peek(blob + JVM(w)->blob_frame_size, 4) * 8;

	if (kind == LETTERS('n', 'm', 'e', 't'))
		w->compiled_name = name;
	if (kind == LETTERS('n', 'm', 'e', 't') || kind == LETTERS('n', 'a', 't', 'i'))
		return jvm_step_compiled(w, blob, size, exact, kind == LETTERS('n', 'm', 'e', 't'));
	if (kind == LETTERS('I', 'n', 't', 'e')) {
		/* A leaf that is still building its frame has not stored its method. */
		int is_built = frame + JVM_FRAME_METHOD >= w->sp;

		if ((is_built && jvm_push_method(word(frame + JVM_FRAME_METHOD))) || step_by_frame_pointer(w, 1))
			return DONE;
		/* The interpreter extends a compiled caller's frame, and records where that ended. */
		if (is_built)
			w->sp = word(frame + JVM_FRAME_SENDER_SP);
		return CONTINUE;
	}
	if (exact && kind == LETTERS('S', 't', 'u', 'b'))
		name = jvm_stub_name() ?: name;
	id = symbol_frame(w, name, 0);
	if (begin_symbol(id))
		send_symbol(copy_text(TEXT_NAME, name, 48, ENCODING_UTF8));
	if (push(id))
		return DONE;

	if (jvm_pop_irregular_stub(blob, exact, size))
		return CONTINUE;
	return size > 0 ? pop_frame(w, size, 1) : step_by_frame_pointer(w, 1);
}
