/* SPDX-License-Identifier: MIT OR GPL-2.0-only
 *
 * The few kernel types and constants that the programs use.
 *
 * Each struct declares only the fields that are read. With `preserve_access_index`, clang records the field's name and
 * the loader patches in the running kernel's offset (CO-RE, from /sys/kernel/btf/vmlinux). Types and numbers come from
 * the kernel's headers (include/linux/sched.h, include/uapi/linux/bpf.h). What depends on the CPU is in arch/.
 *
 * If a kernel has renamed a field, loading fails and the probe logs the field's name.
 */
#ifndef BULKHEAD_KERNEL_H
#define BULKHEAD_KERNEL_H

typedef unsigned char __u8;
typedef unsigned short __u16;
typedef unsigned int __u32;
typedef unsigned long long __u64;
typedef signed char __s8;
typedef short __s16;
typedef int __s32;
typedef long long __s64;
typedef __u16 __be16;
typedef __u32 __be32;
typedef __u32 __wsum;

/* Values of enum bpf_map_type. */
enum {
	BPF_MAP_TYPE_ARRAY = 2,
	BPF_MAP_TYPE_PERCPU_ARRAY = 6,
	BPF_MAP_TYPE_RINGBUF = 27,
};

/* Flags of map creation, of bpf_get_stack and of bpf_ringbuf_output. */
enum {
	BPF_RB_NO_WAKEUP = 1u << 0,
	BPF_RB_FORCE_WAKEUP = 1u << 1,
	BPF_F_USER_STACK = 1u << 8,
	BPF_F_MMAPABLE = 1u << 10,
};

#define CO_RE __attribute__((preserve_access_index))

struct mm_struct {
	struct file *exe_file;
} CO_RE;

/* Only the size is used. Its words are read by the indices of arch/. */
struct pt_regs {
	unsigned long words[1];
} CO_RE;

struct ns_common {
	unsigned int inum;
} CO_RE;

struct pid_namespace {
	struct ns_common ns;
} CO_RE;

struct upid {
	int nr;
	struct pid_namespace *ns;
} CO_RE;

/* `numbers` has one entry per namespace, from the host's down to the process's own at `level`. */
struct pid {
	unsigned int level;
	struct upid numbers[1];
} CO_RE;

/* Values of `struct sock_common` and `struct socket`. */
enum { AF_INET = 2, AF_INET6 = 10, SOCK_STREAM = 1, TCP_ESTABLISHED = 1 };

struct in6_addr {
	__u8 bytes[16];
};

struct sock_common {
	__be32 skc_rcv_saddr;
	__be16 skc_dport;
	__u16 skc_num;
	unsigned short skc_family;
	unsigned char skc_state;
	struct in6_addr skc_v6_rcv_saddr;
} CO_RE;

/* `struct sock` begins with a `struct sock_common`. */
struct sock;

struct file {
	void *private_data;
} CO_RE;

struct socket {
	short type;
	struct file *file;
	struct sock *sk;
} CO_RE;

struct fdtable {
	unsigned int max_fds;
	struct file **fd;
	unsigned long *open_fds;
} CO_RE;

struct files_struct {
	struct fdtable *fdt;
} CO_RE;

struct task_struct {
	unsigned int __state;
	int pid;
	int tgid;
	struct pid *thread_pid;
	void *stack;
	struct mm_struct *mm;
	struct task_struct *group_leader;
	struct task_struct *real_parent;
	struct files_struct *files;
	__u64 start_boottime;
	char comm[16];
} CO_RE;

/* The layout before Linux 5.14. */
struct task_struct___old {
	long state;
} CO_RE;

/* The context of a perf_event program is a stable ABI (uapi/linux/bpf_perf_event.h) that begins with the registers. It
 * is read as 8-byte words, because BTF declares x86's `cs` as two bytes and the verifier rejects that load. */
struct bpf_perf_event_data;

#include <bpf/bpf_helpers.h>
#include <bpf/bpf_core_read.h>

#endif
