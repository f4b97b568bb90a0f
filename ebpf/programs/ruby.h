/* SPDX-License-Identifier: MIT OR GPL-2.0-only
 *
 * Walks the frames of CRuby 3.1 to 4.0. It finds the execution context among the thread-local variables, and reads its
 * array of frames. These replace the native frames from the innermost interpreter call outwards, because no exported
 * symbol marks the interpreter loop.
 *
 * Methods have no class name and no line of the call, and methods written in C appear only at the leaf.
 */
#pragma once
#include "arch.h"

#define THREAD_LOCALS_MAX 64 /* words */

/* The Rust side is privileged-probe/src/parser/runtime/ruby.rs. */
struct ruby {
	__u64 version; /* 31 is 3.1 */
	__u64 frame_size;
};

enum { RUBY_STACK_WORDS = 8, RUBY_CURRENT_FRAME = 16, RUBY_JUMP_TAG = 24, RUBY_FRAME_CODE = 16, RUBY_CODE_BODY = 16 };
enum { RUBY_BODY_PATH = 64, RUBY_BODY_LABEL = 80, RUBY_BODY_LINE = 88 };
enum { RUBY_TYPE_MASK = 31, RUBY_STRING = 5, RUBY_ARRAY = 7, RUBY_INTERNAL = 26, RUBY_EMBEDDING = 1 << 13 };
#define RUBY(w) ((struct ruby *)(w)->runtime)

static __always_inline __u64 ruby_stack_end(__u64 context)
{
	return word(context) + 8 * word(context + RUBY_STACK_WORDS);
}

/* A context begins with a stack, the stack's size, and a pointer to a frame within that stack. */
VERIFIED_ALONE int is_ruby_context(__u64 context)
{
	WALK(w, 0);
	__u64 frame = word(context + RUBY_CURRENT_FRAME), end = ruby_stack_end(context);

	return word(context) < frame && frame < end && end - word(context) < 1 << 30 &&
	       (end - frame) % RUBY(w)->frame_size == 0;
}

VERIFIED_ALONE __u64 ruby_context(void)
{
	__u64 thread = thread_pointer();

	REPEAT(i, THREAD_LOCALS_MAX) {
		__u64 context = word(thread_local_word(thread, i));

		if (context > 0xffff && is_ruby_context(context))
			return context;
	}
	return 0;
}

/* Copies a string. A file name may also be an array whose first element is the string. */
VERIFIED_ALONE int ruby_text(__u64 which, __u64 string)
{
	WALK(w, 0);
	__u64 flags = word(string);

	if ((flags & RUBY_TYPE_MASK) == RUBY_ARRAY) {
		string = word(flags & RUBY_EMBEDDING ? string + 16 : word(string + 32));
		flags = word(string);
	}
	if ((flags & RUBY_TYPE_MASK) != RUBY_STRING)
		return 0;
	/* In a string, this flag means that the data is not embedded. */
	if (flags & RUBY_EMBEDDING)
		return copy_text(which, word(string + 24), word(string + 16), ENCODING_UTF8);
	if (RUBY(w)->version <= 31)
		return copy_text(which, string + 16, flags >> 14 & 31, ENCODING_UTF8);
	return copy_text(which, string + 24, word(string + 16), ENCODING_UTF8);
}

VERIFIED_ALONE int ruby_frame(__u64 frame)
{
	WALK(w, DONE);
	__u64 code = word(frame + RUBY_FRAME_CODE), body, label, id;

	/* Frames of C functions have no program counter. */
	if (!code || !word(frame))
		return CONTINUE;
	if ((word(code) & RUBY_TYPE_MASK) != RUBY_INTERNAL)
		return fault(COUNT_BAD_FRAME);
	body = word(code + RUBY_CODE_BODY);
	label = word(body + RUBY_BODY_LABEL);
	id = symbol_frame(w, body, label);
	if (begin_symbol(id)) {
		w->symbol.line = peek(body + RUBY_BODY_LINE, 4) >> (RUBY(w)->version <= 31);
		ruby_text(TEXT_FILE, word(body + RUBY_BODY_PATH));
		send_symbol(ruby_text(TEXT_NAME, label));
	}
	return push(id);
}

VERIFIED_ALONE int walk_ruby(void)
{
	WALK(w, DONE);
	__u64 context = ruby_context(), frame, end;

	if (!context)
		return fault(COUNT_NO_THREAD);
	frame = word(context + RUBY_CURRENT_FRAME);
	/* The outermost frame is a placeholder. */
	end = ruby_stack_end(context) - RUBY(w)->frame_size;
	if (frame >= end)
		return DONE;
	w->sample.user_frames = frame_around(word(context + RUBY_JUMP_TAG), w->sample.user_frames);
	REPEAT(i, INTERPRETED_FRAMES_MAX) {
		if (frame >= end)
			return stop(w, END_COMPLETE);
		if (ruby_frame(frame))
			return stop(w, END_READ_FAULT);
		frame += RUBY(w)->frame_size;
	}
	count(COUNT_TOO_DEEP);
	return stop(w, END_DEPTH);
}
