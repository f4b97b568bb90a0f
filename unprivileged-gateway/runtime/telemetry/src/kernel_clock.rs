//! Reads what the kernel knows about the synchronisation of the wall clock, which a time daemon has told it.
//!
//! # Why `unsafe`
//! Only the system call `adjtimex` returns this, and neither nix nor rustix wraps it. It is called without any mode, so
//! it changes nothing and needs no capability.
#![allow(unsafe_code)]

use nix::libc;
use std::io;

/// The result of `adjtimex`, whose manual page describes the fields.
pub struct KernelClock {
    pub is_synchronised: bool,
    pub timex: libc::timex,
}

pub fn read() -> io::Result<KernelClock> {
    // SAFETY: `timex` consists of integers, for which zero is valid.
    let mut timex: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is to a `timex` that lives for the whole call.
    let state = unsafe { libc::adjtimex(&raw mut timex) };
    if state < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(KernelClock { is_synchronised: state != libc::TIME_ERROR, timex })
}
