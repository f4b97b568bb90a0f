// Pure functions that give names to capability bits, seccomp modes and unwind results.
import { shown } from '../dom/format';

/** The index is the bit number in include/uapi/linux/capability.h. */
const CAPABILITIES = [
  'CHOWN',
  'DAC_OVERRIDE',
  'DAC_READ_SEARCH',
  'FOWNER',
  'FSETID',
  'KILL',
  'SETGID',
  'SETUID',
  'SETPCAP',
  'LINUX_IMMUTABLE',
  'NET_BIND_SERVICE',
  'NET_BROADCAST',
  'NET_ADMIN',
  'NET_RAW',
  'IPC_LOCK',
  'IPC_OWNER',
  'SYS_MODULE',
  'SYS_RAWIO',
  'SYS_CHROOT',
  'SYS_PTRACE',
  'SYS_PACCT',
  'SYS_ADMIN',
  'SYS_BOOT',
  'SYS_NICE',
  'SYS_RESOURCE',
  'SYS_TIME',
  'SYS_TTY_CONFIG',
  'MKNOD',
  'LEASE',
  'AUDIT_WRITE',
  'AUDIT_CONTROL',
  'SETFCAP',
  'MAC_OVERRIDE',
  'MAC_ADMIN',
  'SYSLOG',
  'WAKE_ALARM',
  'BLOCK_SUSPEND',
  'AUDIT_READ',
  'PERFMON',
  'BPF',
  'CHECKPOINT_RESTORE',
];

/** Formats a mask as sixteen hexadecimal digits, as in /proc/PID/status. */
export function mask(bits: number): string {
  return BigInt(Math.max(0, Math.trunc(bits) || 0))
    .toString(16)
    .padStart(16, '0');
}

/** Returns the names of the set bits. An unknown bit is shown by its number. */
export function capabilities(bits: number): string[] {
  const names: string[] = [];
  let rest = BigInt(Math.max(0, Math.trunc(bits) || 0));
  for (let bit = 0; rest > 0n; bit++, rest >>= 1n) if (rest & 1n) names.push(CAPABILITIES[bit] ?? `bit ${bit}`);
  return names;
}

export function seccompMode(mode: number): string {
  return ['0, off', '1, strict', '2, filter'][mode] ?? String(mode);
}

/** The description of each unwind result, and whether it means that the stack is complete. */
const UNWIND_RESULTS: Record<string, [title: string, isComplete: boolean]> = {
  complete: ['complete', true],
  kernel_only: ['kernel thread, no user stack', true],
  no_mapping: ['address not mapped', false],
  gap: ['no unwind rule for address', false],
  unsupported: ['unsupported unwind rule', false],
  read_fault: ['stack could not be read', false],
  depth: ['depth limit exceeded', false],
  bad_pc: ['invalid return address', false],
  frame_pointer: ['finished with frame pointers', false],
  no_table: ['unwind table not loaded', false],
};

export function endTitle(name: string): string {
  return UNWIND_RESULTS[name]?.[0] ?? shown(name).replace(/_/g, ' ');
}

export function isComplete(name: string): boolean {
  return UNWIND_RESULTS[name]?.[1] ?? false;
}
