//! Collects the state of the clock's synchronisation, as node-exporter's collector `timex` does.

use super::SampleWriter;
use super::files::{HostReadError, Root, unreadable};
use metrics::series::Type::{Counter, Gauge};
use std::path::Path;
use telemetry::kernel_clock::{self, KernelClock};

/// The bit of the status which says that the offset and the jitter are in nanoseconds.
const STA_NANO: i32 = 0x2000;
/// Frequencies are in parts per million, with 16 bits after the point.
const FREQUENCY_UNITS: f64 = 1e6 * 65_536.0;

pub(super) fn collect(_: &Root, out: &mut SampleWriter<'_>) -> Result<(), HostReadError> {
    let KernelClock { is_synchronised, timex } =
        kernel_clock::read().map_err(|error| unreadable(Path::new("the clock's state"), &error))?;
    let per_second = if timex.status & STA_NANO == 0 { 1e6 } else { 1e9 };

    let series = [
        ("sync_status", Gauge, "Whether the clock is synchronised.", f64::from(u8::from(is_synchronised))),
        ("offset_seconds", Gauge, "Distance from the reference clock.", timex.offset as f64 / per_second),
        ("frequency_adjustment_ratio", Gauge, "Correction of the rate.", 1.0 + timex.freq as f64 / FREQUENCY_UNITS),
        ("maxerror_seconds", Gauge, "Largest possible error of the clock.", timex.maxerror as f64 / 1e6),
        ("estimated_error_seconds", Gauge, "Likely error of the clock.", timex.esterror as f64 / 1e6),
        ("status", Gauge, "Status bits of adjtimex.", f64::from(timex.status)),
        ("loop_time_constant", Gauge, "Time constant of the kernel's control loop.", timex.constant as f64),
        ("tick_seconds", Gauge, "Length of a tick.", timex.tick as f64 / 1e6),
        ("tai_offset_seconds", Gauge, "Atomic time less UTC.", f64::from(timex.tai)),
        ("pps_frequency_hertz", Gauge, "Frequency of the PPS signal.", timex.ppsfreq as f64 / FREQUENCY_UNITS),
        ("pps_jitter_seconds", Gauge, "Jitter of the PPS signal.", timex.jitter as f64 / per_second),
        ("pps_shift_seconds", Gauge, "Length of the PPS interval.", f64::from(timex.shift)),
        ("pps_stability_hertz", Gauge, "Stability of the PPS signal.", timex.stabil as f64 / FREQUENCY_UNITS),
        ("pps_jitter_total", Counter, "Pulses with too much jitter.", timex.jitcnt as f64),
        ("pps_calibration_total", Counter, "Intervals of PPS calibration.", timex.calcnt as f64),
        ("pps_error_total", Counter, "Failed PPS calibrations.", timex.errcnt as f64),
        ("pps_stability_exceeded_total", Counter, "PPS intervals with too little stability.", timex.stbcnt as f64),
    ];
    for (name, kind, help, value) in series {
        out.one(&format!("node_timex_{name}"), kind, help, value);
    }
    Ok(())
}
