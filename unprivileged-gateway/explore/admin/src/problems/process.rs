//! Reports a configuration that is not in effect, and the parts of this gateway that have failed.

use crate::reloads::ConfigStatus;
use std::time::Duration;
use telemetry::Telemetry;
use telemetry::problems::{Finding, Kind, Observations};

/// During a roll-out, a pod may see the new configuration shortly before it is replaced.
const ROLL_OUT: Duration = Duration::from_secs(30);
/// Tail sampling fails briefly whenever the WAL is busy.
const RETRIED: Duration = Duration::from_secs(15);

pub(super) fn observe(telemetry: &Telemetry, config: &ConfigStatus, now_ms: u64, observed: &mut Observations) {
    observe_configuration(config, observed);

    for component in telemetry.components().all() {
        if let Some(why) = component.problem {
            let remedy = "Read the gateway's process log, and restart the gateway if this lasts.";
            observed.add(Finding::new(Kind::ComponentFailed, component.name, why, remedy));
        }
    }

    for sampler in telemetry.sampling().all() {
        if let Some(why) = sampler.error {
            let text = format!("tail sampling passes nothing on: {why}");
            let finding = Finding::new(Kind::SamplingFailed, sampler.destination, text, "Check the disk and the WAL.");
            observed.add(finding.after(RETRIED));
        }
    }

    for ((section, file), expiry_s) in telemetry.certificate_expiries() {
        let expiry_ms = expiry_s.max(0).cast_unsigned().saturating_mul(1000);
        if expiry_ms <= now_ms {
            let text = format!("the certificate of {section} has expired");
            observed.add(Finding::new(Kind::CertificateExpired, file, text, "Renew it.").since(expiry_ms));
        }
    }
}

fn observe_configuration(config: &ConfigStatus, observed: &mut Observations) {
    if let Some(refused) = &config.refused {
        let subject = config.active.files.first().map_or("the configuration", String::as_str);
        let text = format!("it was rejected, so the previous configuration is still active: {}", errors(&refused.text));
        let remedy = "Correct it. `gateway check` and the Config page show the whole error.";
        observed.add(Finding::new(Kind::ReloadRejected, subject, text, remedy).since(refused.at_ms));
    }

    for key in &config.needs_restart {
        let finding = Finding::new(Kind::RestartNeeded, key, "its new value is not in effect", "Restart the gateway.");
        observed.add(finding.caused_by("restart").after(ROLL_OUT));
    }
}

/// Returns the errors of a rejected reload, each with its place, and without the excerpts of the file.
fn errors(report: &str) -> String {
    let mut text = String::new();
    let mut is_of_error = false;
    for line in report.lines().map(str::trim) {
        if let Some(error) = line.strip_prefix("error: ") {
            text += if text.is_empty() { "" } else { "; " };
            text += error;
            is_of_error = true;
        } else if let Some(place) = line.strip_prefix("--> ").filter(|_| std::mem::take(&mut is_of_error)) {
            text += &format!(" (at {place})");
        }
    }
    if text.is_empty() { report.to_owned() } else { text }
}
