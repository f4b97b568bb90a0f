//! Describes the CPU architectures whose stacks the probe unwinds.
//!
//! The descriptions are data, so that the files of each architecture can be parsed and tested on any machine. The
//! kernel side is `ebpf/programs/arch.h`.

use ebpf_abi::Slot;
use gimli::{AArch64, Register, Vendor, X86_64};
use object::elf;

#[derive(Debug)]
pub(crate) struct Architecture {
    /// The name in [`std::env::consts::ARCH`].
    name: &'static str,
    elf_machine: elf::Machine,
    /// The machine of a PE file, before it is combined with the operating system.
    pe_machine: u16,
    /// The dialect of the unwind instructions.
    pub(crate) vendor: Vendor,
    pub(crate) stack_pointer: Register,
    pub(crate) frame_pointer: Register,
    pub(crate) return_address: Register,
    /// Where the return address is when a function begins.
    pub(crate) return_address_at_entry: Slot,
    /// The index in the kernel's `struct pt_regs` of each register, in the order of their DWARF numbers.
    register_indices: &'static [u8],
    /// The size of an entry in a ReadyToRun image's list of functions. Only an entry of 12 bytes has an end.
    pub(crate) ready_to_run_function_bytes: usize,
    /// The offset of `Module::m_pSimpleName` in .NET 8, which publishes no offsets. It follows a mutex.
    pub(crate) dotnet_8_module_name: u16,
}

pub(crate) const X86: Architecture = Architecture {
    name: "x86_64",
    elf_machine: elf::EM_X86_64,
    pe_machine: 0x8664,
    vendor: Vendor::Default,
    stack_pointer: X86_64::RSP,
    frame_pointer: X86_64::RBP,
    return_address: X86_64::RA,
    return_address_at_entry: Slot(-1),
    // These are rax, rdx, rcx, rbx, rsi, rdi, rbp, rsp, and r8 to r15.
    register_indices: &[10, 12, 11, 5, 13, 14, 4, 19, 9, 8, 7, 6, 3, 2, 1, 0],
    ready_to_run_function_bytes: 12,
    dotnet_8_module_name: 0x108,
};

pub(crate) const ARM: Architecture = Architecture {
    name: "aarch64",
    elf_machine: elf::EM_AARCH64,
    pe_machine: 0xaa64,
    vendor: Vendor::AArch64,
    stack_pointer: AArch64::SP,
    frame_pointer: AArch64::X29,
    return_address: AArch64::X30,
    return_address_at_entry: Slot::UNCHANGED,
    register_indices: &[
        0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29,
        30, 31,
    ],
    ready_to_run_function_bytes: 8,
    dotnet_8_module_name: 0x110,
};

const ALL: [&Architecture; 2] = [&X86, &ARM];
/// The supported architectures, for messages.
pub(crate) const NAMES: &str = "x86-64 or arm64";

impl Architecture {
    /// Returns the architecture that the probe runs on, if it is supported.
    pub(crate) fn native() -> Option<&'static Architecture> {
        ALL.into_iter().find(|architecture| architecture.name == std::env::consts::ARCH)
    }

    pub(crate) fn of_elf(machine: elf::Machine) -> Option<&'static Architecture> {
        ALL.into_iter().find(|architecture| architecture.elf_machine == machine)
    }

    pub(crate) fn of_pe(machine: u16) -> Option<&'static Architecture> {
        ALL.into_iter().find(|architecture| architecture.pe_machine == machine)
    }

    /// Returns the index of a general register in the kernel's `struct pt_regs`.
    pub(crate) fn index_of(&self, register: Register) -> Option<u8> {
        self.register_indices.get(usize::from(register.0)).copied()
    }

    /// Whether a call leaves the return address in a register instead of pushing it.
    pub(crate) fn has_link_register(&self) -> bool {
        self.return_address_at_entry == Slot::UNCHANGED
    }
}

/// Returns the bits of a return address that are not a signature of pointer authentication.
///
/// The kernel's configuration decides their number. It puts the stack of the main thread at the top of the address
/// space, so call this function on that thread.
pub(crate) fn address_mask() -> u64 {
    let on_stack = 0_u8;
    match Architecture::native() {
        Some(native) if native.has_link_register() => u64::MAX >> (&raw const on_stack).addr().leading_zeros(),
        _ => u64::MAX,
    }
}
