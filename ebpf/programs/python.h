/* SPDX-License-Identifier: MIT OR GPL-2.0-only
 *
 * Walks the frames of CPython 3.8 to 3.15. It finds the sampled thread's state, follows its list of frames, and decodes
 * the line number of each.
 *
 * Since 3.10, each entry into the interpreter loop keeps a structure on the C stack. Its address identifies the native
 * frame, even if the compiler has split the loop into several functions.
 */
#pragma once
#include "arch.h"

#define INTERPRETERS_MAX 4
#define THREADS_MAX 512
#define LINE_STEPS_MAX 4096 /* entries of line tables in one sample */

/* The Rust side is privileged-probe/src/parser/runtime/python.rs. */
struct python {
	__u64 loop_start, loop_end, runtime, code_type;
	__u64 minor;
	__u64 runtime_interpreters, interpreter_next, interpreter_threads;
	__u64 thread_next, thread_id, thread_frame, thread_cframe;
	__u64 frame_code, frame_previous, frame_instruction, frame_mark;
	__u64 code_name, code_file, code_first_line, code_lines, code_bytecode;
	__u64 ascii_data, unicode_data;
};

enum { PY_TYPE = 8, PY_LENGTH = 16, PY_TEXT_FLAGS = 32, PY_BYTES_DATA = 32 };
enum { PY_COMPACT = 1 << 5, PY_ASCII = 1 << 6, PY_OWNED_BY_C_STACK = 3 };
#define PYTHON(w) ((struct python *)(w)->runtime)

VERIFIED_ALONE __u64 python_thread_of(__u64 interpreter, __u64 pointer)
{
	WALK(w, 0);
	__u64 thread = word(interpreter + PYTHON(w)->interpreter_threads);

	REPEAT(i, THREADS_MAX) {
		if (!thread || pointer - word(thread + PYTHON(w)->thread_id) <= THREAD_ID_DISTANCE_MAX)
			return thread;
		thread = word(thread + PYTHON(w)->thread_next);
	}
	return 0;
}

VERIFIED_ALONE int python_text(__u64 which, __u64 text)
{
	WALK(w, 0);
	__u64 flags = peek(text + PY_TEXT_FLAGS, 1), width = flags >> 2 & 7;
	__u64 data = flags & PY_ASCII ? PYTHON(w)->ascii_data : PYTHON(w)->unicode_data;

	return flags & PY_COMPACT ? copy_text(which, text + data, word(text + PY_LENGTH) * width, width) : 0;
}

/* Applies the line table entry at the cursor, and returns the number of bytecode bytes that it covers. The formats are
 * described in CPython's Objects/lnotab_notes.txt and Objects/locations.md. */
VERIFIED_ALONE __u64 python_line_entry(__u64 bytes_left)
{
	WALK(w, 0);
	__u64 entry = word(w->cursor), form = entry >> 3 & 15, number = 0, length = 1;
	__s8 step = entry >> 8;

	w->line_steps += 1;
	if (PYTHON(w)->minor <= 10) {
		w->cursor += 2;
		/* Up to 3.9 the step applies after the bytes. In 3.10 it applies to them, and -128 means no line. */
		if (PYTHON(w)->minor == 10 ? step != -128 : (__u8)entry <= bytes_left)
			w->symbol.line += step;
		return (__u8)entry;
	}
	/* Only the first byte of an entry has its top bit set. */
	while (length < 8 && !(entry >> length * 8 & 0x80))
		length += 1;
	w->cursor += length;
	if (!(entry & 0x80))
		return 0;
	if (form == 13 || form == 14) {
		for (int i = 0; i < 4; i++) {
			number |= (entry >> (i + 1) * 8 & 63) << i * 6;
			if (!(entry >> (i + 1) * 8 & 64))
				break;
		}
		w->symbol.line += number & 1 ? -(number >> 1) : number >> 1;
	} else if (form == 11 || form == 12) {
		w->symbol.line += form - 10;
	}
	return ((entry & 7) + 1) * 2;
}

/* Sets the symbol's line, or sets it to 0 if the table is too long. */
VERIFIED_ALONE int python_line(__u64 code, __s64 offset)
{
	WALK(w, 0);
	__u64 lines = word(code + PYTHON(w)->code_lines), end = lines + PY_BYTES_DATA + word(lines + PY_LENGTH);

	w->symbol.line = peek(code + PYTHON(w)->code_first_line, 4);
	w->cursor = lines + PY_BYTES_DATA;
	REPEAT(i, LINE_STEPS_MAX / 2) {
		if (offset < 0 || w->cursor >= end)
			return 0;
		offset -= python_line_entry(offset);
	}
	w->symbol.line = 0;
	return 0;
}

VERIFIED_ALONE int python_frame(__u64 frame)
{
	WALK(w, DONE);
	struct python *py = PYTHON(w);
	/* Since 3.14, the lowest bits are flags. */
	__u64 code = word(frame + py->frame_code) & ~3ull, name, id;
	__s64 offset = word(frame + py->frame_instruction);

	if (word(code + PY_TYPE) != py->code_type) {
		count(COUNT_BAD_FRAME);
		return push(w->language << LANGUAGE_SHIFT);
	}
	if (py->minor >= 11)
		offset -= code + py->code_bytecode;
	else
		offset = (__s64)(__s32)offset * (py->minor == 10 ? 2 : 1);
	name = word(code + py->code_name);
	id = symbol_frame(w, mix(code, offset),
			  mix(name, word(code + py->code_file)) + peek(code + py->code_first_line, 4));
	if (w->line_steps < LINE_STEPS_MAX / 2 && begin_symbol(id)) {
		python_line(code, offset);
		python_text(TEXT_FILE, word(code + py->code_file));
		send_symbol(python_text(TEXT_NAME, name));
	}
	return push(id);
}

/* Marks the native frame that contains an address of the C stack. */
static __always_inline void mark_frame_around(__u64 address, __u64 native_frames)
{
	__u64 frame = frame_around(address, native_frames);

	if (frame < native_frames)
		mark_boundary(frame);
}

/* The native walk is finished, so `fp` holds the Python frame and `sp` the C stack structure of 3.10 and 3.11. */
VERIFIED_ALONE int python_step(__u64 native_frames)
{
	WALK(w, DONE);
	struct python *py = PYTHON(w);
	__u64 frame = w->fp, mark;

	if (!frame)
		return DONE;
	w->fp = word(frame + py->frame_previous);
	mark = py->minor >= 11 ? peek(frame + py->frame_mark, 1) : 1;
	if (py->minor >= 12) {
		if (mark < PY_OWNED_BY_C_STACK)
			return python_frame(frame);
		/* The thread is in the interpreter loop but has no Python frame at the moment. */
		if (w->sample.user_frames == native_frames)
			return CONTINUE;
		mark_frame_around(frame, native_frames);
	} else {
		if (python_frame(frame))
			return DONE;
		if (!mark)
			return CONTINUE;
		if (py->minor >= 10) {
			mark_frame_around(w->sp, native_frames);
			w->sp = word(w->sp + (py->minor == 10 ? 8 : 16));
		}
	}
	mark_boundary(w->sample.user_frames - 1);
	return CONTINUE;
}

/* Sets `fp` and `sp` for python_step. */
VERIFIED_ALONE int python_begin(void)
{
	WALK(w, DONE);
	struct python *py = PYTHON(w);
	__u64 pointer = thread_pointer(), interpreter = word(py->runtime + py->runtime_interpreters);

	REPEAT(i, INTERPRETERS_MAX) {
		__u64 thread;

		if (!interpreter)
			break;
		thread = python_thread_of(interpreter, pointer);
		if (thread) {
			w->sp = word(thread + py->thread_cframe);
			w->fp = word((py->minor == 11 || py->minor == 12 ? w->sp : thread) + py->thread_frame);
			if (w->fp)
				return CONTINUE;
		}
		interpreter = word(interpreter + py->interpreter_next);
	}
	return fault(COUNT_NO_THREAD);
}

VERIFIED_ALONE int walk_python(__u64 native_frames)
{
	WALK(w, DONE);

	if (python_begin())
		return DONE;
	REPEAT(i, INTERPRETED_FRAMES_MAX) {
		if (python_step(native_frames))
			return DONE;
	}
	count(COUNT_TOO_DEEP);
	return stop(w, END_DEPTH);
}
