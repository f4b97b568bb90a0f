//! Reads what the kernel knows about the synchronisation of the wall clock, which a time daemon has told it.
//!
//! # Why `unsafe`
//! Only the system call `adjtimex` returns this, and neither nix nor rustix wraps it. It is called without any mode, so
//! it changes nothing and needs no capability.
#![allow(unsafe_code)]

use nix::libc;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The result of `adjtimex`, whose manual page describes the fields.
pub struct KernelClock {
    pub is_synchronised: bool,
    pub timex: libc::timex,
}

/// The kernel's bound of the error reaches this number of microseconds if no daemon keeps the clock.
const UNKEPT_ERROR_US: libc::c_long = 16_000_000;

static IS_DOUBTED: AtomicBool = AtomicBool::new(false);

impl KernelClock {
    /// Whether a time daemon keeps the clock, by systemd's test. Without `rtcsync`, chrony lowers only the bound of the
    /// error, and never calls the clock synchronised.
    pub fn is_kept(&self) -> bool {
        self.is_synchronised || (1..UNKEPT_ERROR_US).contains(&self.timex.maxerror)
    }
}

/// Sets whether the wall clock is probably wrong, so that it must not judge the times of others.
pub fn set_doubted(is_doubted: bool) {
    IS_DOUBTED.store(is_doubted, Relaxed);
}

#[inline]
pub fn is_doubted() -> bool {
    IS_DOUBTED.load(Relaxed)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_kept_if_a_daemon_lowers_its_error_without_calling_it_synchronised() {
        let is_kept = |is_synchronised, maxerror| {
            let timex = libc::timex { maxerror, ..read().unwrap().timex };
            KernelClock { is_synchronised, timex }.is_kept()
        };
        assert!(is_kept(false, 9_000) && is_kept(true, UNKEPT_ERROR_US));
        assert!(!is_kept(false, UNKEPT_ERROR_US));
    }
}
