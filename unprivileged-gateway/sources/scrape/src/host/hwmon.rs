//! Collects temperatures, fan speeds, voltages and power from `/sys/class/hwmon`.
//!
//! A sensor whose file cannot be read is omitted, because drivers report a device that is asleep in that way.

use super::SampleWriter;
use super::files::{HostReadError, Root, entries, number, read_file};
use metrics::series::Type;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const SENSOR_KINDS: [&str; 10] =
    ["in", "cpu", "fan", "pwm", "temp", "curr", "power", "energy", "humidity", "intrusion"];

/// The value of each property of one sensor. A file without a property has an empty name.
type Properties = BTreeMap<String, String>;

fn clean(text: &str) -> String {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == ':';
    text.trim().to_ascii_lowercase().replace(|c| !is_allowed(c), "_").trim_matches('_').to_owned()
}

fn last_part(path: &Path) -> String {
    clean(&path.file_name().unwrap_or_default().to_string_lossy())
}

/// The number of a `hwmon` directory may change at a boot, so a chip is named after its device if it has one.
fn chip_name(directory: &Path, driver: Option<&str>) -> String {
    match directory.join("device").canonicalize() {
        Ok(device) => format!("{}_{}", device.parent().map(last_part).unwrap_or_default(), last_part(&device)),
        Err(_) => driver.map_or_else(|| last_part(directory), str::to_owned),
    }
}

/// Returns the sensors of a chip by their kind and their number.
fn sensors(directory: &Path) -> BTreeMap<(&'static str, u32), Properties> {
    let mut sensors: BTreeMap<_, Properties> = BTreeMap::new();
    for path in [directory, &directory.join("device")].into_iter().flat_map(|it| entries(it).unwrap_or_default()) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let (sensor, property) = name.split_once('_').unwrap_or((&name, ""));
        let numbered = |kind: &'static str| Some((kind, sensor.strip_prefix(kind)?.parse().ok()?));
        if let Some(key) = SENSOR_KINDS.into_iter().find_map(numbered)
            && let Ok(value) = read_file(&path)
        {
            sensors.entry(key).or_default().insert(property.to_owned(), value.trim_end().to_owned());
        }
    }
    sensors
}

/// Returns the suffix of a property's metric, and the factor that converts its value.
fn unit(kind: &str, property: &str) -> (&'static str, f64) {
    match (kind, property) {
        (_, "fault" | "alarm") | ("temp", "type") => ("", 1.0),
        (_, "beep") => ("_enabled", 1.0),
        ("in" | "cpu", _) => ("_volts", 1e-3),
        ("temp", _) => ("_celsius", 1e-3),
        ("curr", _) => ("_amps", 1e-3),
        ("energy", _) => ("_joule_total", 1e-6),
        ("power", "accuracy") | ("humidity", _) => ("", 1e-6),
        ("power", _) if property.starts_with("average_interval") => ("_seconds", 1e-3),
        ("power", _) => ("_watt", 1e-6),
        ("fan", "input" | "min" | "max" | "target") => ("_rpm", 1.0),
        _ => ("", 1.0),
    }
}

pub(super) fn collect(root: &Root, out: &mut SampleWriter<'_>) -> Result<(), HostReadError> {
    let mut described = BTreeSet::new();
    let mut write = |name: &str, labels: &[(&str, &str)], value: f64| {
        if described.insert(name.to_owned()) {
            out.family(name, if name.ends_with("_total") { Type::Counter } else { Type::Gauge }, "Hardware monitor.");
        }
        out.row(name, labels, value);
    };
    let mut chips = BTreeSet::new();
    for directory in entries(&root.sys.join("class/hwmon"))? {
        let driver = read_file(&directory.join("name")).ok().map(|name| clean(&name));
        let chip = chip_name(&directory, driver.as_deref());
        if !chips.insert(chip.clone()) {
            continue;
        }
        if let Some(driver) = &driver {
            write("node_hwmon_chip_names", &[("chip", &chip), ("chip_name", driver)], 1.0);
        }
        for ((kind, index), properties) in sensors(&directory) {
            let sensor = format!("{kind}{index}");
            let labels = [("chip", chip.as_str()), ("sensor", &sensor)];
            for (property, text) in &properties {
                if property == "label" {
                    write("node_hwmon_sensor_label", &[labels[0], labels[1], ("label", text)], 1.0);
                } else if let Some(value) = number(text) {
                    let is_main = property.is_empty() || property == "input" && !properties.contains_key("");
                    let part = if is_main { String::new() } else { format!("_{}", clean(property)) };
                    let (suffix, factor) = unit(kind, property);
                    write(&format!("node_hwmon_{kind}{part}{suffix}"), &labels, value * factor);
                }
            }
        }
    }
    Ok(())
}
