//! Settings that are recognised and not supported; each is refused with an alternative.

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
