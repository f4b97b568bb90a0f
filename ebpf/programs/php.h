/* SPDX-License-Identifier: MIT OR GPL-2.0-only
 *
 * Walks the frames of non-thread-safe PHP builds by following the list at `executor_globals.current_execute_data`.
 */
#pragma once
#include "walk.h"

/* The Rust side is privileged-probe/src/parser/runtime/php.rs. */
struct php {
	__u64 loop_start, loop_end, current_frame;
	__u64 function_file;
};

enum { PHP_FRAME_FUNCTION = 24, PHP_FRAME_CALL_INFO = 40, PHP_FRAME_PREVIOUS = 48, PHP_CALL_TOP = 1 << 17 };
enum { PHP_FUNCTION_NAME = 8, PHP_FUNCTION_CLASS = 16, PHP_CLASS_NAME = 8, PHP_OPLINE_LINE = 24 };
enum { PHP_INTERNAL_FUNCTION = 1, PHP_USER_FUNCTION = 2, PHP_EVAL_CODE = 4 };
enum { PHP_STRING_TYPE = 4, PHP_STRING_LENGTH = 16, PHP_STRING_DATA = 24, PHP_IS_STRING = 6 };
#define PHP(w) ((struct php *)(w)->runtime)

VERIFIED_ALONE int php_text(__u64 which, __u64 string)
{
	if ((peek(string + PHP_STRING_TYPE, 1) & 15) != PHP_IS_STRING)
		return 0;
	return copy_text(which, string + PHP_STRING_DATA, word(string + PHP_STRING_LENGTH), ENCODING_UTF8);
}

VERIFIED_ALONE int php_frame(__u64 frame)
{
	WALK(w, DONE);
	__u64 function = word(frame + PHP_FRAME_FUNCTION), type, name, class, file = 0, line = 0, id;

	/* The engine puts placeholders between some calls. */
	if (!function)
		return CONTINUE;
	type = peek(function, 1);
	if (type == PHP_USER_FUNCTION || type == PHP_EVAL_CODE) {
		file = word(function + PHP(w)->function_file);
		line = peek(word(frame) + PHP_OPLINE_LINE, 4);
	} else if (type != PHP_INTERNAL_FUNCTION) {
		return fault(COUNT_BAD_FRAME);
	}
	name = word(function + PHP_FUNCTION_NAME);
	class = word(function + PHP_FUNCTION_CLASS);
	id = symbol_frame(w, mix(name, class), mix(file, line));
	if (begin_symbol(id)) {
		w->symbol.line = line;
		if (class)
			php_text(TEXT_CLASS, word(class + PHP_CLASS_NAME));
		php_text(TEXT_FILE, file);
		send_symbol(!name || php_text(TEXT_NAME, name));
	}
	return push(file && peek(frame + PHP_FRAME_CALL_INFO, 4) & PHP_CALL_TOP ? id | BOUNDARY : id);
}

VERIFIED_ALONE int walk_php(void)
{
	WALK(w, DONE);
	__u64 frame = word(PHP(w)->current_frame);

	REPEAT(i, INTERPRETED_FRAMES_MAX) {
		if (!frame || php_frame(frame))
			return DONE;
		frame = word(frame + PHP_FRAME_PREVIOUS);
	}
	count(COUNT_TOO_DEEP);
	return stop(w, END_DEPTH);
}
