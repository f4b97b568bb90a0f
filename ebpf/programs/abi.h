/* SPDX-License-Identifier: MIT OR GPL-2.0-only
 *
 * The layouts shared with user space. The Rust side is ebpf/abi/src/lib.rs. Both sides assert sizes and offsets, so
 * neither can change alone.
 */
#ifndef BULKHEAD_ABI_H
#define BULKHEAD_ABI_H

#include "kernel.h"

#define MAPPINGS_MAX 1024          /* executable mappings of one process */
#define KERNEL_FRAMES_MAX 127      /* kernel.perf_event_max_stack */
#define USER_FRAMES_MAX 640        /* native, inlined and interpreted frames together */
#define RUNTIME_WORDS 48
#define TEXT_BYTES 256

/* The table is an array of 64-bit cells that user space writes through shared memory:
 *
 *   the control cells below
 *   a directory of BUCKETS x BUCKET_CELLS cells, each 0 or `tgid << 32 | first cell of the process`
 *   blocks, each a process or the unwind rows of a file
 *
 * process: address space, number of mappings, language; for each mapping, sorted: start, end, bias, first cell of its
 *          file or 0; RUNTIME_WORDS if it has a language
 * file, in 32-bit words: first 64 KiB page, number of pages, cell of the first rule; for each page, and one more, the
 *          index of its first row; the rows, each `number of the rule << 16 | address within the page`; a cell per rule
 */
#define CELL_KEEP_ONE_OF 0         /* N keeps one sample in N, and 0 keeps none */
#define CELL_GENERATION 1          /* a change makes the program resend all symbols */
#define CELL_DIRECTORY 8
#define BUCKETS 4096
#define BUCKET_CELLS 8

/* Describes how to find the caller's frame. A rule applies from its row's address up to that of the next row.
 *
 * The canonical frame address (CFA) is the caller's stack pointer. A slot says where a register of the caller is saved:
 * a negative one at CFA + 8 * slot, and a positive one at base + 8 * (slot - 1). */
struct rule {
	union {
		__s32 offset;
		struct {
			__s16 stored_at, addend;
		};
	};
	__u8 kind;           /* enum rule_kind */
	__u8 base;           /* a register, as the index of its word in struct pt_regs */
	__s8 frame_pointer;  /* a slot */
	__s8 return_address; /* a slot */
};

enum rule_kind {
	RULE_GAP = 0,           /* no rule is known for this address */
	RULE_OFFSET = 1,        /* CFA = base + offset */
	RULE_STORED = 2,        /* CFA = *(base + stored_at) + addend, for functions that realign their stack */
	RULE_INDEXED = 3,       /* CFA = *(stack pointer + 8 * base + stored_at) + addend, above an array on the stack */
	RULE_PLT = 4,           /* CFA = base + 8, or + 16 once an x86-64 PLT entry has pushed: (ip & 15) >= offset */
	RULE_SIGNAL = 5,        /* the kernel's signal frame, which holds every register */
	RULE_GO = 6,            /* the frame pointer may lead to another stack, and is 0 in the outermost frame */
	RULE_END = 7,           /* the outermost frame, whose return address is deliberately undefined */
	RULE_UNSUPPORTED = 8,   /* the address has a rule that this table cannot express */
};

enum {
	SLOT_UNCHANGED = 0,     /* the value is still in its register */
	SLOT_LOST = -128,       /* the table cannot recover the value */
};

enum language {
	LANGUAGE_NONE = 0,
	LANGUAGE_PYTHON = 1,
	LANGUAGE_JAVA = 2,
	LANGUAGE_JAVASCRIPT = 3,
	LANGUAGE_PHP = 4,
	LANGUAGE_RUBY = 5,
	LANGUAGE_DOTNET = 6,
};

/* A user frame is `language << LANGUAGE_SHIFT | boundary << BOUNDARY_SHIFT | value`, where the value is a native
 * address or a symbol ID. Python and PHP frames follow all native ones. `boundary` marks the native frames of the
 * interpreter loop, and the outermost interpreted frame that each of them executes. */
#define LANGUAGE_SHIFT 60
#define BOUNDARY_SHIFT 59

/* A .NET method that has a row in its assembly's metadata needs no symbol. Its value is `1 << METHOD_SHIFT |
 * page << METHOD_ROW_BITS | row`, where `page` is the number of a page into which the assembly's file is mapped. */
#define METHOD_SHIFT 58
#define METHOD_ROW_BITS 22

/* The reason why unwinding of the user stack stopped. The Rust side is ipc::stacks::UnwindEnd. */
enum end {
	END_COMPLETE = 0,
	END_NO_MAPPING = 1,
	END_GAP = 2,
	END_UNSUPPORTED = 3,
	END_READ_FAULT = 4,
	END_DEPTH = 5,
	END_BAD_PC = 6,
	END_FRAME_POINTER = 7,
	END_NO_TABLE = 8,
	END_KERNEL_ONLY = 9,
};

/* A ring record consists of this header, the kernel frames and the user frames, each ordered from the leaf. */
struct sample {
	__u32 tgid;
	__u32 tid;
	__u64 space;
	__u64 cgroup;    /* inode of the cgroup v2 directory */
	__u64 time_ns;   /* CLOCK_MONOTONIC */
	__u32 cpu;
	__u16 kernel_frames;
	__u16 user_frames;
	__u16 end;       /* enum end */
	__u16 gaps;      /* frames that had no row and were unwound by frame pointer */
	__u32 sleeps;    /* the number of sleeps that an off-CPU sample represents, or 0 for a CPU sample */
	char comm[16];   /* the name of the process (its first thread), not of the sampled thread */
	/* A process without an entry in the table names its parent if it was forked and has not called exec. */
	__u64 parent_space;
	__u32 parent_tgid;
	__u32 needs_scan; /* whether the process or one of its mappings is missing from the table */
	__u64 frames[KERNEL_FRAMES_MAX + USER_FRAMES_MAX];
};

/* Reports that a thread whose sleep was sampled is running again. Its length distinguishes it from other records. */
struct wake_up {
	__u64 tid;
	__u64 time_ns;
};

/* Reports an established TCP connection of a sampled process. Its length distinguishes it from other records. */
struct connection {
	__u32 tgid;
	__u16 local_port;
	__u16 remote_port;
	__u64 space;
	__u8 local_address[16]; /* an IPv4 address is mapped to IPv6 */
};

#define PAGE_BYTES 4096
#define PAGE_SETS 128
#define PAGE_WAYS 4

/* Requests a copy of a page that is not resident. Its length distinguishes it from other records. */
struct missing_page {
	__u64 tgid;
	__u64 address;
	__u64 key;
};

/* User space stores a copy in one of the PAGE_WAYS entries from `key % PAGE_SETS * PAGE_WAYS` on. It includes the
 * beginning of the next page, so that every read needs only one copy. */
struct page_copy {
	__u64 key;
	__u64 used_ns;   /* CLOCK_MONOTONIC */
	char bytes[PAGE_BYTES + TEXT_BYTES];
};

enum encoding {
	ENCODING_UTF8 = 0,
	ENCODING_LATIN1 = 1,
	ENCODING_UTF16 = 2,
	ENCODING_UTF32 = 4,
};

struct text {
	__u32 bytes;
	__u32 encoding;
	char data[TEXT_BYTES];
};

enum { TEXT_NAME, TEXT_CLASS, TEXT_FILE, TEXTS };

/* The name of a frame, sent when it is first seen. */
struct symbol {
	__u32 zero;      /* distinguishes the record from a sample, whose tgid is never 0 */
	__u32 line;
	__u64 frame;     /* a kernel address, or a user frame without its boundary bit */
	struct text texts[TEXTS];
};

/* Each CPU has COUNTERS cells, so that no two share a cache line. */
#define COUNTERS 16
enum counter {
	COUNT_RUNS = 0,      /* clock ticks on this CPU, including idle ones; normally rate times seconds */
	COUNT_IDLE = 1,      /* ticks in the idle task or outside the probe's PID namespace */
	COUNT_THINNED = 2,   /* ticks that were skipped to lower the sampling rate */
	COUNT_SENT = 3,      /* samples that were written to the ring */
	COUNT_LOST = 4,      /* samples that were lost because the ring was full */
	COUNT_NO_THREAD = 5, /* the interpreter does not list the sampled thread */
	COUNT_BAD_FRAME = 6, /* a runtime's frame is unreadable, or of the wrong type */
	COUNT_BAD_NAME = 7,  /* the name of such a frame is unreadable */
	COUNT_TOO_DEEP = 8,  /* an interpreter's list of frames did not end */
	COUNT_SLEEP_LOST = 9, /* a sampled sleep could not be recorded */
	COUNT_WAKE_LOST = 10, /* the end of a sleep was lost because the ring was full */
};

_Static_assert(sizeof(struct rule) == 8, "must match UnwindRule");
_Static_assert(sizeof(struct connection) == 32, "must match ConnectionRecord");
_Static_assert(sizeof(struct missing_page) == 24, "must match MissingPage");
_Static_assert(sizeof(struct page_copy) == 16 + PAGE_BYTES + TEXT_BYTES, "must match COPY_CELLS");
_Static_assert(sizeof(struct symbol) == 16 + TEXTS * (8 + TEXT_BYTES), "must match SymbolRecord");
_Static_assert(__builtin_offsetof(struct sample, frames) == 80, "must match HEADER_BYTES");
_Static_assert(__builtin_offsetof(struct sample, cpu) == 32, "must match SampleHeader");
_Static_assert(__builtin_offsetof(struct sample, comm) == 48, "must match SampleHeader");

#endif
