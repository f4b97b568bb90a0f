/* SPDX-License-Identifier: MIT OR GPL-2.0-only
 *
 * Names the frames of V8 without pointer compression, as in node. V8 keeps frame pointers, and stores the function in a
 * slot of its frame.
 *
 * Inlined functions, and a leaf that has not built its frame yet, are attributed to their caller.
 */
#pragma once
#include "walk.h"

/* The Rust side is privileged-probe/src/parser/runtime/v8.rs. */
struct v8 {
	__u64 map_type, first_non_string, first_function, last_function, shared_type, scope_type, script_type;
	__u64 function_shared, shared_name, shared_script, script_name, scope_locals, scope_first_variable;
	__u64 string_length, string_data;
};

enum { V8_FRAME_CONTEXT = -8, V8_FRAME_FUNCTION = -16, V8_NO_OBJECT = 0x10000, V8_INLINED_NAMES_MAX = 75 };
enum { V8_SEQUENTIAL = 0, V8_CONS = 1, V8_SLICED = 3, V8_THIN = 5, V8_ONE_BYTE = 8 };
#define V8(w) ((struct v8 *)(w)->runtime)

/* Pointers are tagged with 1 in their two lowest bits. */
static __always_inline __u64 v8_field(__u64 object, __u64 offset)
{
	return word(object - 1 + offset);
}

VERIFIED_ALONE __u64 v8_type(__u64 object)
{
	WALK(w, V8_NO_OBJECT);
	__u64 map = (object & 3) == 1 ? v8_field(object, 0) : 0;

	return (map & 3) == 1 ? peek(map - 1 + V8(w)->map_type, 2) : V8_NO_OBJECT;
}

/* Copies a string. For a concatenation that V8 has not flattened, only the last part is copied. */
VERIFIED_ALONE int v8_text(__u64 which, __u64 string)
{
	WALK(w, 0);
	struct v8 *v8 = V8(w);
	__u64 length = (__u32)v8_field(string, v8->string_length), start = 0;

	REPEAT(i, 4) {
		__u64 type = v8_type(string), width = type & V8_ONE_BYTE ? 1 : 2, second;

		if (type >= v8->first_non_string)
			return 0;
		if ((type & 7) == V8_SEQUENTIAL)
			return copy_text(which, string - 1 + v8->string_data + start * width, length * width, width);
		second = v8_field(string, v8->string_data + 8);
		string = v8_field(string, v8->string_data);
		if ((type & 7) == V8_SLICED) {
			start += second >> 32;
		} else if ((type & 7) == V8_CONS) {
			if ((__u32)v8_field(second, v8->string_length))
				string = second;
			length = (__u32)v8_field(string, v8->string_length);
		} else if ((type & 7) != V8_THIN) {
			return 0;
		}
	}
	return 0;
}

/* Returns the declared or else the inferred name, which follow the locals in the scope info, or 0 if there is none. */
VERIFIED_ALONE __u64 v8_name_in_scope(__u64 scope)
{
	WALK(w, 0);
	struct v8 *v8 = V8(w);
	__u64 locals = v8_field(scope, 8 + 8 * v8->scope_locals) >> 32;
	__u64 slot = v8->scope_first_variable + locals + (locals < V8_INLINED_NAMES_MAX ? locals : 1);

	REPEAT(i, 4) {
		__u64 value = v8_field(scope, 8 + 8 * (slot + i));

		if (!(value & 1))
			continue;
		if (v8_type(value) >= v8->first_non_string)
			break;
		if ((__u32)v8_field(value, v8->string_length))
			return value;
	}
	return 0;
}

/* Returns the frame ID of the JavaScript function at the frame pointer, or 0 for an internal V8 frame. */
VERIFIED_ALONE __u64 v8_frame(void)
{
	WALK(w, 0);
	struct v8 *v8 = V8(w);
	__u64 function, type, shared, name, script, id;

	if ((word(w->fp + V8_FRAME_CONTEXT) & 3) != 1)
		return 0;
	function = word(w->fp + V8_FRAME_FUNCTION);
	type = v8_type(function);
	if (type < v8->first_function || type > v8->last_function)
		return 0;
	shared = v8_field(function, v8->function_shared);
	name = v8_field(shared, v8->shared_name);
	id = symbol_frame(w, shared, name);
	if (!begin_symbol(id))
		return id;
	if (v8_type(shared) != v8->shared_type) {
		count(COUNT_BAD_FRAME);
		return id;
	}
	if (v8_type(name) == v8->scope_type)
		name = v8_name_in_scope(name);
	script = v8_field(shared, v8->shared_script);
	if (v8_type(script) == v8->script_type)
		v8_text(TEXT_FILE, v8_field(script, v8->script_name));
	send_symbol(!name || v8_text(TEXT_NAME, name));
	return id;
}
