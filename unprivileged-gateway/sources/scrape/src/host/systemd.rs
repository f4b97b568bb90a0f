//! Collects the states of systemd's units over D-Bus, as node-exporter's collector `systemd` does by default.
//!
//! On NixOS it also tells whether the running system is the one that was booted.

use super::SampleWriter;
use super::dbus::{Bus, Call, Value};
use super::files::{HostReadError, Root, unreadable};
use metrics::series::Type::{self, Counter, Gauge};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

const SOCKET: &str = "run/dbus/system_bus_socket";
const SYSTEMD: &str = "org.freedesktop.systemd1";
const MANAGER_PATH: &str = "/org/freedesktop/systemd1";
const MANAGER: &str = "org.freedesktop.systemd1.Manager";
const SERVICE: &str = "org.freedesktop.systemd1.Service";
const SOCKET_UNIT: &str = "org.freedesktop.systemd1.Socket";
const TIMER: &str = "org.freedesktop.systemd1.Timer";

const STATES: [&str; 5] = ["active", "activating", "deactivating", "inactive", "failed"];
/// Units of these types are counted, but get no series of their own.
const EXCLUDED_TYPES: [&str; 6] = ["automount", "device", "mount", "scope", "slice", "target"];

/// A property of one type of units that is a series.
struct Figure {
    unit_type: &'static str,
    interface: &'static str,
    property: &'static str,
    /// The property's value for a sample of 1.
    scale: f64,
    family: (&'static str, Type, &'static str),
}

const fn of_sockets(property: &'static str, family: (&'static str, Type, &'static str)) -> Figure {
    Figure { unit_type: "socket", interface: SOCKET_UNIT, property, scale: 1.0, family }
}

const FIGURES: [Figure; 4] = [
    of_sockets("NAccepted", ("node_systemd_socket_accepted_connections_total", Counter, "Accepted connections.")),
    of_sockets("NConnections", ("node_systemd_socket_current_connections", Gauge, "Open connections.")),
    of_sockets("NRefused", ("node_systemd_socket_refused_connections_total", Gauge, "Refused connections.")),
    Figure {
        unit_type: "timer",
        interface: TIMER,
        property: "LastTriggerUSec",
        scale: 1e6,
        family: ("node_systemd_timer_last_trigger_seconds", Gauge, "Unix time at which a timer has last elapsed."),
    },
];

struct Unit {
    name: String,
    is_loaded: bool,
    state: String,
    path: String,
}

impl Unit {
    fn unit_type(&self) -> &str {
        self.name.rsplit('.').next().unwrap_or_default()
    }
}

/// All that is read, so that a failure leaves no sample.
struct Snapshot {
    version: String,
    is_running: bool,
    units_by_state: BTreeMap<String, u32>,
    units: Vec<Unit>,
    /// The types of services, by their names.
    service_types: BTreeMap<String, Value>,
    /// The values of each of [`FIGURES`], by the names of units.
    figures: Vec<BTreeMap<String, Value>>,
}

pub(super) fn collect(root: &Root, out: &mut SampleWriter<'_>) -> Result<(), HostReadError> {
    let socket = root.root.join(SOCKET);
    let snapshot = read(&socket).map_err(|error| unreadable(&socket, &error))?;
    let is_booted = is_nixos_system_booted(&root.root)?;

    write(&snapshot, out);
    if let Some(is_booted) = is_booted {
        let help = "Whether the running NixOS system is the one that was booted.";
        out.one("node_nixos_system_is_booted", Gauge, help, f64::from(u8::from(is_booted)));
    }
    Ok(())
}

fn read(socket: &Path) -> io::Result<Snapshot> {
    let mut bus = Bus::connect(socket)?;
    let mut of_manager = |property| match bus.call(get(MANAGER_PATH, MANAGER, property))?.variant()? {
        Value::Text(text) => Ok(text),
        Value::Number(_) => Err(io::Error::other(format!("systemd's {property} is not text"))),
    };
    let version = of_manager("Version")?;
    let is_running = of_manager("SystemState")? == "running";

    let mut units = list_units(&mut bus)?;
    let mut units_by_state = BTreeMap::from(STATES.map(|state| (state.to_owned(), 0)));
    for unit in &units {
        *units_by_state.entry(unit.state.clone()).or_default() += 1;
    }
    units.retain(|unit| unit.is_loaded && !EXCLUDED_TYPES.contains(&unit.unit_type()));

    let service_types = properties(&mut bus, &units, "service", SERVICE, "Type")?;
    let mut figures = Vec::new();
    for Figure { unit_type, interface, property, .. } in FIGURES {
        figures.push(properties(&mut bus, &units, unit_type, interface, property)?);
    }
    Ok(Snapshot { version, is_running, units_by_state, units, service_types, figures })
}

fn get<'a>(path: &'a str, interface: &'a str, property: &'a str) -> Call<'a> {
    let arguments = vec![interface, property];
    Call { destination: SYSTEMD, path, interface: "org.freedesktop.DBus.Properties", member: "Get", arguments }
}

fn list_units(bus: &mut Bus) -> io::Result<Vec<Unit>> {
    let arguments = Vec::new();
    let mut body = bus.call(Call {
        destination: SYSTEMD,
        path: MANAGER_PATH,
        interface: MANAGER,
        member: "ListUnits",
        arguments,
    })?;
    let end = body.array_of_structures()?;
    let mut units = Vec::new();
    while body.next_structure(end) {
        let [name, _description, load_state, state, _sub_state, _followed, path] =
            std::array::from_fn(|_| body.string());
        let _job = (body.u32()?, body.string()?, body.string()?);
        units.push(Unit { name: name?, is_loaded: load_state? == "loaded", state: state?, path: path? });
    }
    Ok(units)
}

/// Returns a property of the units of one type, by their names. A unit that has vanished meanwhile has none.
fn properties(
    bus: &mut Bus,
    units: &[Unit],
    unit_type: &str,
    interface: &str,
    property: &str,
) -> io::Result<BTreeMap<String, Value>> {
    let units: Vec<&Unit> = units.iter().filter(|unit| unit.unit_type() == unit_type).collect();
    let calls: Vec<Call<'_>> = units.iter().map(|unit| get(&unit.path, interface, property)).collect();
    let mut values = BTreeMap::new();
    for (unit, reply) in units.iter().zip(bus.call_all(&calls)?) {
        if let Ok(mut body) = reply {
            values.insert(unit.name.clone(), body.variant()?);
        }
    }
    Ok(values)
}

fn write(snapshot: &Snapshot, out: &mut SampleWriter<'_>) {
    let Snapshot { version, is_running, units_by_state, units, service_types, figures } = snapshot;
    out.family("node_systemd_version", Gauge, "Version of systemd.");
    out.row("node_systemd_version", &[("version", version)], version_number(version));
    let help = "Whether the system has started and no unit has failed.";
    out.one("node_systemd_system_running", Gauge, help, f64::from(u8::from(*is_running)));

    out.family("node_systemd_units", Gauge, "Number of units in each state.");
    for (state, count) in units_by_state {
        out.row("node_systemd_units", &[("state", state)], f64::from(*count));
    }

    out.family("node_systemd_unit_state", Gauge, "Whether a unit is in this state.");
    for unit in units {
        let service_type = match service_types.get(&unit.name) {
            Some(Value::Text(text)) => text,
            _ => "",
        };
        for state in STATES {
            let labels = [("name", unit.name.as_str()), ("state", state), ("type", service_type)];
            out.row("node_systemd_unit_state", &labels, f64::from(u8::from(unit.state == state)));
        }
    }

    for (Figure { family: (name, kind, help), scale, .. }, values) in FIGURES.iter().zip(figures) {
        out.family(name, *kind, help);
        for (unit, value) in values {
            if let Value::Number(number) = value {
                out.row(name, &[("name", unit)], *number as f64 / scale);
            }
        }
    }
}

/// Returns 252.36 for `252.36-1~deb12u1`, and 0 for a text without a version.
fn version_number(version: &str) -> f64 {
    let is_part = |c: char| c.is_ascii_digit() || c == '.';
    let Some(numbers) = version.split(|c| !is_part(c)).find(|part| part.len() >= 3) else { return 0.0 };
    let parts: Vec<&str> = numbers.split('.').take(2).collect();
    parts.join(".").parse().unwrap_or(0.0)
}

/// Returns `None` on a system other than NixOS.
fn is_nixos_system_booted(root: &Path) -> Result<Option<bool>, HostReadError> {
    let Some(booted) = link_target(&root.join("run/booted-system"))? else { return Ok(None) };
    Ok(link_target(&root.join("run/current-system"))?.map(|current| current == booted))
}

fn link_target(link: &Path) -> Result<Option<PathBuf>, HostReadError> {
    match link.read_link() {
        // In a container, the target is a path of the host, which cannot be resolved further.
        Ok(target) => Ok(Some(link.canonicalize().unwrap_or(target))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(unreadable(link, &error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn the_number_of_a_version_has_its_first_two_parts() {
        let versions = ["252.36-1~deb12u1", "257", "v255.4.1", "systemd 249 (249.11-0ubuntu3)", "unknown"];
        assert_eq!(versions.map(version_number), [252.36, 257.0, 255.4, 249.0, 0.0]);
    }

    #[test]
    fn a_switch_to_another_nixos_system_shows_until_the_next_boot() {
        let root = tempfile::tempdir().unwrap();
        let link = |name: &str, target: &str| {
            let path = root.path().join("run").join(name);
            let _ = std::fs::remove_file(&path);
            symlink(target, path).unwrap();
            is_nixos_system_booted(root.path()).unwrap()
        };
        std::fs::create_dir(root.path().join("run")).unwrap();
        assert_eq!(is_nixos_system_booted(root.path()).unwrap(), None);
        link("booted-system", "/nix/store/a-nixos-system");
        assert_eq!(link("current-system", "/nix/store/a-nixos-system"), Some(true));
        assert_eq!(link("current-system", "/nix/store/b-nixos-system"), Some(false));
        assert_eq!(link("booted-system", "/nix/store/b-nixos-system"), Some(true));
    }
}
