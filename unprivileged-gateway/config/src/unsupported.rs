//! Words of the contract that this version does not serve yet.
//!
//! Like a door with a notice instead of a wall: the word is known, so it is neither a typo nor silently ignored; whoever wrote it
//! reads that nothing would happen and what to do instead. Weakness: the list must shrink by hand as things arrive.

/// Signals that this version neither receives nor sends as OTLP.
pub(super) const NOT_OTLP: [&str; 1] = ["profiles"];

/// For `profiles` where a signal of OTLP is named.
pub(super) fn signal_notice(signal: &str) -> Option<(String, String)> {
    let version = env!("CARGO_PKG_VERSION");
    NOT_OTLP.contains(&signal).then(|| {
        let help = "leave it out; OTLP carries logs, traces and metrics in this version".to_owned();
        (format!("the signal `{signal}` is not sent as OTLP by this version ({version})"), help)
    })
}
