//! Collects the states of systemd's units over D-Bus, as node-exporter's collector `systemd` does by default.
//!
//! On NixOS it also tells whether the running system is the one that was booted.

use super::SampleWriter;
use super::files::{HostReadError, Root, unreadable};
use futures_util::future::join_all;
use metrics::series::Type::{self, Counter, Gauge};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::UnixStream;
use zbus::{Connection, OwnedObjectPath, OwnedVariant, Variant, connection};

const SOCKET: &str = "run/dbus/system_bus_socket";
const TIMEOUT: Duration = Duration::from_secs(5);
/// The number of calls that are sent at once. By default, the bus lets a client wait for 128 replies.
const CALLS_AT_ONCE: usize = 64;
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
    service_types: BTreeMap<String, OwnedVariant>,
    /// The values of each of [`FIGURES`], by the names of units.
    figures: Vec<BTreeMap<String, OwnedVariant>>,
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

/// The connection has a runtime of its own, so that none of its tasks outlasts the scrape.
fn read(socket: &Path) -> io::Result<Snapshot> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let timed_out = io::Error::new(io::ErrorKind::TimedOut, format!("no reply within {} s", TIMEOUT.as_secs()));
        let stream = UnixStream::connect(socket).await?.into_std()?;
        let replied = tokio::time::timeout(TIMEOUT, snapshot(connection::Builder::unix_stream(stream))).await;
        replied.map_err(|_| timed_out)?.map_err(io::Error::other)
    })
}

async fn snapshot(builder: connection::Builder<'_>) -> zbus::Result<Snapshot> {
    let bus = builder.build().await?;
    let version = String::try_from(get(&bus, MANAGER_PATH, MANAGER, "Version").await?)?;
    let is_running = String::try_from(get(&bus, MANAGER_PATH, MANAGER, "SystemState").await?)? == "running";

    let mut units = list_units(&bus).await?;
    let mut units_by_state = BTreeMap::from(STATES.map(|state| (state.to_owned(), 0)));
    for unit in &units {
        *units_by_state.entry(unit.state.clone()).or_default() += 1;
    }
    units.retain(|unit| unit.is_loaded && !EXCLUDED_TYPES.contains(&unit.unit_type()));

    let service_types = properties(&bus, &units, "service", SERVICE, "Type").await?;
    let mut figures = Vec::new();
    for Figure { unit_type, interface, property, .. } in FIGURES {
        figures.push(properties(&bus, &units, unit_type, interface, property).await?);
    }
    Ok(Snapshot { version, is_running, units_by_state, units, service_types, figures })
}

async fn get(bus: &Connection, path: &str, interface: &str, property: &str) -> zbus::Result<OwnedVariant> {
    let properties = Some("org.freedesktop.DBus.Properties");
    bus.call_method(Some(SYSTEMD), path, properties, "Get", &(interface, property)).await?.body().deserialize()
}

async fn list_units(bus: &Connection) -> zbus::Result<Vec<Unit>> {
    type Row = (String, String, String, String, String, String, OwnedObjectPath, u32, String, OwnedObjectPath);

    let reply = bus.call_method(Some(SYSTEMD), MANAGER_PATH, Some(MANAGER), "ListUnits", &()).await?;
    let mut units = Vec::new();
    for (name, _description, load_state, state, _sub_state, _followed, path, ..) in
        reply.body().deserialize::<Vec<Row>>()?
    {
        units.push(Unit { name, is_loaded: load_state == "loaded", state, path: path.to_string() });
    }
    Ok(units)
}

/// Returns a property of the units of one type, by their names. A unit that has vanished meanwhile has none.
async fn properties(
    bus: &Connection,
    units: &[Unit],
    unit_type: &str,
    interface: &str,
    property: &str,
) -> zbus::Result<BTreeMap<String, OwnedVariant>> {
    let units: Vec<&Unit> = units.iter().filter(|unit| unit.unit_type() == unit_type).collect();
    let mut values = BTreeMap::new();
    for units in units.chunks(CALLS_AT_ONCE) {
        let replies = join_all(units.iter().map(|unit| get(bus, &unit.path, interface, property))).await;
        for (unit, reply) in units.iter().zip(replies) {
            if !matches!(reply, Err(zbus::Error::MethodError(..))) {
                values.insert(unit.name.clone(), reply?);
            }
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
        let service_type =
            service_types.get(&unit.name).and_then(|text| <&str>::try_from(text).ok()).unwrap_or_default();
        for state in STATES {
            let labels = [("name", unit.name.as_str()), ("state", state), ("type", service_type)];
            out.row("node_systemd_unit_state", &labels, f64::from(u8::from(unit.state == state)));
        }
    }

    for (Figure { family: (name, kind, help), scale, .. }, values) in FIGURES.iter().zip(figures) {
        out.family(name, *kind, help);
        for (unit, value) in values {
            let number = match **value {
                Variant::U32(number) => number.into(),
                Variant::U64(number) => number,
                _ => continue,
            };
            out.row(name, &[("name", unit)], number as f64 / scale);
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
