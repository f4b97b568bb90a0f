/* SPDX-License-Identifier: MIT OR GPL-2.0-only
 *
 * Selects the header with everything that depends on the CPU. The probe's build.rs defines the name of the target.
 *
 * Each header defines the same names:
 *
 *   REGISTER_*                the indices of words in struct pt_regs; the Rust side is privileged-probe/src/arch.rs
 *   HAS_LINK_REGISTER         whether a call leaves the return address in a register instead of pushing it
 *   FRAME_RECORD_IS_AT_TOP    whether the caller's stack pointer follows the saved frame pointer and return address
 *   THREAD_ID_DISTANCE_MAX    how far the value of pthread_self() may lie below the thread pointer
 *   is_user_mode              whether the value of REGISTER_MODE belongs to user space
 *   thread_pointer            the current thread's pointer to its thread-local data
 *   thread_local_word         the address of the nth word of that data
 *   is_signal_return          whether code without a rule is the return address of signal handlers
 *   read_signal_frame         loads the interrupted registers from the signal frame at sp, and returns 0 on success
 *   leaf_return_address       the return address of a sampled function that has no frame
 *   pop_leaf                  steps out of such a function
 *   dotnet_frameless_bytes    the stack that a .NET method without a frame record uses at `ip`, or -1 if it has one
 *   jvm_pop_interrupted       steps out of a sampled HotSpot method, which may be building or removing its frame
 *   jvm_pop_irregular_stub    steps out of a HotSpot stub that lacks a regular frame, and returns 1 if it has done so
 */
#pragma once
#include "walk.h"

VERIFIED_ALONE __u64 jvm_blob(__u64 address);

#if defined(ARCH_x86_64)
#include "arch/x86_64.h"
#elif defined(ARCH_aarch64)
#include "arch/arm64.h"
#else
#error "define ARCH_x86_64 or ARCH_aarch64"
#endif
