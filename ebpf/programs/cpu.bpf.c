/* SPDX-License-Identifier: MIT OR GPL-2.0-only
 *
 * The kernel side of the profiler. At every tick of a CPU's software clock, it records the running process and its call
 * stack. An optional second program does the same for threads that go to sleep.
 *
 * Kernel frames come from the kernel, native user frames from the unwind table (native.h), and a runtime's frames from
 * its own structures. Every loop has a constant bound, every read of user memory may fail, and every walk records why
 * it stopped.
 *
 * The software clock is an interrupt, so code that runs with interrupts disabled is charged late. The first samples of
 * a process are taken before its tables exist. They use the tables of the parent after a fork, and frame pointers only
 * after an exec (END_NO_TABLE).
 */
#include "connections.h"
#include "dotnet.h"
#include "hotspot.h"
#include "native.h"
#include "php.h"
#include "python.h"
#include "ruby.h"
#include "v8.h"

#define KERNEL_STACK_BYTES 16384 /* THREAD_SIZE without KASAN, and with pages of up to 16 KiB */
#define PID_LEVELS_MAX 32        /* MAX_PID_NS_LEVEL */

/* The loader sets and freezes these constants, so the verifier skips disabled code and nothing can enable it later. */
const volatile __u32 with_languages = 0;
const volatile __u32 has_snprintf = 0;     /* 5.13 */
const volatile __u32 has_task_pt_regs = 0; /* 5.15 */
const volatile __u32 pid_namespace = 0;    /* inode of the namespace of the probe's /proc, or 0 for the host's */

/* %ps needs neither /proc/kallsyms nor CAP_SYSLOG, and works with kptr_restrict=2. */
VERIFIED_ALONE int name_kernel_frame(__u64 i)
{
	static const char format[] = "%ps";
	WALK(w, DONE);
	struct text *name = &w->symbol.texts[TEXT_NAME];
	__u64 address;

	if (!has_snprintf || i >= KERNEL_FRAMES_MAX || i >= w->sample.kernel_frames)
		return DONE;
	address = w->sample.frames[i];
	if (!begin_symbol(address))
		return CONTINUE;
	/* A return address may be the first byte of the next function, so name the call before it. */
	address -= i != 0;
	bpf_snprintf(name->data, TEXT_BYTES, format, &address, sizeof(address));
	name->bytes = TEXT_BYTES;
	return send_symbol(1);
}

VERIFIED_ALONE int name_kernel_frames(void)
{
	REPEAT(i, KERNEL_FRAMES_MAX) {
		if (name_kernel_frame(i))
			break;
	}
	return 0;
}

/* Pushes one frame and steps to its caller. */
VERIFIED_ALONE int step(__u64 depth)
{
	WALK(w, DONE);
	/* A return address may be the first byte of the next function, so look up the byte before it. */
	__u64 exact = w->exact, address = w->ip - 1 + exact, frame = w->ip & VALUE_MASK, place;
	struct rule rule;
	int result;

	w->exact = 0;
	if (w->language == LANGUAGE_JAVA) {
		__u64 blob = jvm_blob(address);

		if (blob) {
			result = jvm_step(blob, exact);
			/* HotSpot puts the frame record at the top of a frame on every architecture. */
			w->sp_is_guess = 0;
			return result;
		}
	}

	place = look_up(address);
	rule = rule_of(place);
	if (w->language == LANGUAGE_DOTNET && rule.kind == RULE_GAP) {
		result = dotnet_step(address, exact, place);
		if (result != NOT_MANAGED)
			return result;
	}
	if (w->language == LANGUAGE_JAVASCRIPT && rule.kind == RULE_GAP) {
		__u64 function = v8_frame();

		/* V8 constantly maps new code, and a JavaScript frame can be unwound without a mapping. */
		if (function)
			return push(function) || step_by_frame_pointer(w, 1);
	}

	/* The structs of both runtimes begin with the address range of the interpreter loop. */
	if ((w->language == LANGUAGE_PYTHON || w->language == LANGUAGE_PHP) &&
	    w->runtime[0] <= address && address < w->runtime[1])
		frame |= BOUNDARY;
	if (push(frame))
		return DONE;

	if (!(place & IS_MAPPED)) {
		w->sample.needs_scan = 1;
		result = stop(w, END_NO_MAPPING);
	} else if (rule.kind == RULE_GAP) {
		result = step_over_gap(w, (place & HAS_ROWS) != 0);
	} else {
		result = step_by_rule(w, rule, depth);
	}
	w->gaps_in_a_row = rule.kind == RULE_GAP ? w->gaps_in_a_row + 1 : 0;

	bounded(depth);
	if (depth < NATIVE_FRAMES_MAX)
		w->stack_tops[depth] = w->sp;
	return result;
}

/* Sets `language`, and loads the runtime's description unless this CPU has it cached for the same process. */
VERIFIED_ALONE int load_runtime(void)
{
	WALK(w, 0);
	__u64 first = w->process + PROCESS_CELLS + cell(w->process + PROCESS_MAPPINGS) * MAPPING_CELLS;
	/* The key changes every second, so a JVM that was sampled while creating its code heaps is read again. */
	__u64 space = mix(w->sample.space, w->process ^ w->sample.time_ns >> 30 << 32);

	w->language = with_languages ? cell(w->process + PROCESS_LANGUAGE) : LANGUAGE_NONE;
	if (w->language == LANGUAGE_NONE || w->runtime_space == space)
		return 0;
	REPEAT(i, RUNTIME_WORDS)
		w->runtime[i] = cell(first + i);
	w->runtime_space = w->language != LANGUAGE_JAVA || jvm_begin() ? space : 0;
	return 0;
}

VERIFIED_ALONE int walk_user_stack(void)
{
	WALK(w, 0);

	load_runtime();
	w->exact = 1;
	w->gaps_in_a_row = w->sp_is_guess = 0;
	w->sample.end = END_DEPTH;
	REPEAT(i, NATIVE_FRAMES_MAX) {
		if (step(i))
			break;
	}
	if (w->language == LANGUAGE_PYTHON)
		return walk_python(w->sample.user_frames);
	if (w->language == LANGUAGE_RUBY)
		return walk_ruby();
	return w->language == LANGUAGE_PHP ? walk_php() : 0;
}

/* Returns the address of the user registers that the kernel saved at the top of its stack on entry. */
static __always_inline __u64 user_registers(struct task_struct *task)
{
	if (has_task_pt_regs)
		return bpf_task_pt_regs(bpf_get_current_task_btf());
	return (__u64)BPF_CORE_READ(task, stack) + KERNEL_STACK_BYTES - bpf_core_type_size(struct pt_regs);
}

static __always_inline void read_user_registers(struct walk *w)
{
	w->ip = saved_register(REGISTER_IP);
	w->sp = saved_register(REGISTER_SP);
	w->fp = saved_register(REGISTER_FP);
	w->lr = HAS_LINK_REGISTER ? saved_register(REGISTER_LR) & address_mask : 0;
}

/* Calls the kernel's unwinder, which uses frame pointers for a user stack. Returns the number of frames. */
static __always_inline __u16 get_stack(void *ctx, struct sample *sample, __u64 first, __u64 flags)
{
	long bytes;

	bounded(first);
	if (first > KERNEL_FRAMES_MAX)
		return 0;
	bytes = bpf_get_stack(ctx, &sample->frames[first], KERNEL_FRAMES_MAX * 8, flags);
	return bytes > 0 ? (__u64)bytes / 8 : 0;
}

/* Returns the ID of a thread's process in the probe's PID namespace, or 0 if it is outside that or is the idle task.
 * bpf_get_ns_current_pid_tgid cannot be used, because it fails for processes in nested namespaces. */
VERIFIED_ALONE __u32 process_id(__u64 task_address)
{
	struct task_struct *task = (void *)task_address;
	struct pid *pid;
	struct upid *number;
	__u32 level;

	if (!pid_namespace)
		return BPF_CORE_READ(task, tgid);
	pid = BPF_CORE_READ(task, group_leader, thread_pid);
	level = BPF_CORE_READ(pid, level);
	number = (void *)pid + bpf_core_field_offset(pid->numbers);
	for (__u32 i = 0; i < PID_LEVELS_MAX && i < level; i++) {
		number = (void *)number + bpf_core_type_size(struct upid);
		if (BPF_CORE_READ(number, ns, ns.inum) == pid_namespace)
			return BPF_CORE_READ(number, nr);
	}
	return 0;
}

/* The value changes on exec and when the PID is reused. It is hashed so that no kernel address is exposed. */
static __always_inline __u64 address_space(struct task_struct *task)
{
	__u64 mm = (__u64)BPF_CORE_READ(task, mm), start = BPF_CORE_READ(task, group_leader, start_boottime);

	return mm ? mix(mm, start) ^ start : 0;
}

/* If the current process is a fork of its parent, names the parent in the sample and returns its first cell or 0. */
VERIFIED_ALONE __u64 find_parent(void)
{
	WALK(w, 0);
	struct task_struct *task = (void *)bpf_get_current_task(), *parent = BPF_CORE_READ(task, real_parent);

	/* A fork shares the open executable, and every exec opens it anew. */
	if (BPF_CORE_READ(task, mm, exe_file) != BPF_CORE_READ(parent, mm, exe_file))
		return 0;

	w->sample.parent_tgid = process_id((__u64)parent);
	w->sample.parent_space = address_space(parent);
	return w->sample.parent_tgid ? find_process(w->sample.parent_tgid, w->sample.parent_space) : 0;
}

static __always_inline void describe(struct sample *sample, struct task_struct *task)
{
	struct task_struct *leader = BPF_CORE_READ(task, group_leader);

	/* The thread ID only pairs a sleep with its wake-up, so the host's ID is sufficient. */
	sample->tid = bpf_get_current_pid_tgid();
	sample->space = address_space(task);
	sample->cgroup = bpf_get_current_cgroup_id();
	sample->time_ns = bpf_ktime_get_ns();
	sample->cpu = bpf_get_smp_processor_id();
	sample->user_frames = 0;
	sample->gaps = 0;
	sample->parent_space = sample->parent_tgid = sample->needs_scan = 0;
	sample->end = END_KERNEL_ONLY;
	BPF_CORE_READ_INTO(&sample->comm, leader, comm);
}

/* Sends the stack of the current thread, whose `tgid` the caller has set. Returns 0 on success. */
static __always_inline long send_stack(void *ctx, struct walk *w, int has_registers)
{
	struct sample *sample = &w->sample;
	struct task_struct *task = (void *)bpf_get_current_task();
	/* The reader polls, because a wake-up for each sample would cost more than the sample. */
	__u64 wake = BPF_RB_NO_WAKEUP, frames;

	describe(sample, task);
	w->new_symbols = w->line_steps = 0;
	sample->kernel_frames = get_stack(ctx, sample, 0, 0);
	name_kernel_frames();
	w->process = find_process(sample->tgid, sample->space);
	if (!w->process && sample->space) {
		sample->needs_scan = 1;
		w->process = find_parent();
	}

	if (w->process) {
		w->registers = user_registers(task);
		if (!has_registers)
			read_user_registers(w);
		walk_user_stack();
	} else if (sample->space) {
		sample->end = END_NO_TABLE;
		sample->user_frames = get_stack(ctx, sample, sample->kernel_frames, BPF_F_USER_STACK);
		/* A short-lived process has to be scanned before it exits. */
		if (!sample->sleeps)
			wake = BPF_RB_FORCE_WAKEUP;
	}
	frames = (__u64)sample->kernel_frames + sample->user_frames;
	bounded(frames);
	if (frames > FRAMES_MAX)
		frames = FRAMES_MAX;
	return bpf_ringbuf_output(&samples, sample, __builtin_offsetof(struct sample, frames) + frames * 8, wake);
}

SEC("perf_event")
int cpu_sample(struct bpf_perf_event_data *ctx)
{
	WALK(w, 0);
	volatile __u64 *registers = (void *)ctx;
	__u64 tgid = process_id(bpf_get_current_task()), runs = count(COUNT_RUNS), one_of = cell(CELL_KEEP_ONE_OF);

	if (!tgid || !one_of || runs % one_of) {
		count(tgid ? COUNT_THINNED : COUNT_IDLE);
		return 0;
	}
	w->ip = registers[REGISTER_IP];
	w->sp = registers[REGISTER_SP];
	w->fp = registers[REGISTER_FP];
	w->lr = HAS_LINK_REGISTER ? registers[REGISTER_LR] & address_mask : 0;
	w->sample.tgid = tgid;
	w->sample.sleeps = 0;
	count(send_stack(ctx, w, is_user_mode(registers[REGISTER_MODE])) ? COUNT_LOST : COUNT_SENT);
	report_connections();
	return 0;
}

#define SLEEPERS 32768
#define SLEEPS_A_LEVEL 32
#define SLEEP_LEVELS 16

/* The threads whose sleep was sampled, indexed by thread ID. */
CELLS(sleepers, SLEEPERS, 0);

/* Returns how many sleeps this one represents, or 0 if it is not sampled. Within each second the probability halves
 * after every SLEEPS_A_LEVEL stacks, which bounds the cost and keeps the expected sums correct. */
static __always_inline __u32 sample_sleep(struct walk *w)
{
	__u64 second = bpf_ktime_get_ns() >> 30, level;

	if (second != w->sleep_second)
		w->sleeps_walked = 0;
	w->sleep_second = second;
	level = w->sleeps_walked / SLEEPS_A_LEVEL;
	if (level >= SLEEP_LEVELS || bpf_get_prandom_u32() & ((1 << level) - 1))
		return 0;
	w->sleeps_walked += 1;
	return 1 << level;
}

static __always_inline int is_runnable(struct task_struct *task)
{
	if (bpf_core_field_exists(task->__state))
		return !BPF_CORE_READ(task, __state);
	return !BPF_CORE_READ((struct task_struct___old *)task, state);
}

/* The arguments are whether the current thread is preempted, the current thread, and the next thread. */
SEC("raw_tp/sched_switch")
int off_cpu(__u64 *arguments)
{
	WALK(w, 0);
	struct task_struct *task = (void *)arguments[1], *next = (void *)arguments[2];
	struct wake_up woken = { .tid = (__u32)BPF_CORE_READ(next, pid) };
	__u64 *sleeper = element(&sleepers, woken.tid % SLEEPERS);
	__u32 tid = bpf_get_current_pid_tgid();

	if (sleeper && woken.tid && *sleeper == woken.tid) {
		*sleeper = 0;
		woken.time_ns = bpf_ktime_get_ns();
		if (bpf_ringbuf_output(&samples, &woken, sizeof(woken), BPF_RB_NO_WAKEUP))
			count(COUNT_WAKE_LOST);
	}
	if (arguments[0] || is_runnable(task) || !BPF_CORE_READ(task, mm) || !cell(CELL_KEEP_ONE_OF))
		return 0;
	w->sample.tgid = process_id(bpf_get_current_task());
	if (!w->sample.tgid)
		return 0;
	w->sample.sleeps = sample_sleep(w);
	sleeper = element(&sleepers, tid % SLEEPERS);
	if (!w->sample.sleeps || !sleeper)
		return 0;
	if ((*sleeper && *sleeper != tid) || send_stack(arguments, w, 0))
		count(COUNT_SLEEP_LOST);
	else
		*sleeper = tid;
	return 0;
}

/* The helpers used here are available only to GPL-compatible programs. */
char LICENSE[] SEC("license") = "Dual MIT/GPL";
