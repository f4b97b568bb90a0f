//! Completes the listeners of the result, whichever program they came from.
//!
//! The gateway listens only on IP addresses, and reserves the memory of a request from `memory.budget`.

use crate::conversion::Conversion;
use crate::graph::DestinationKind;
use crate::report::{ItemStatus, Report};
use crate::yaml_output::{Map, Yaml};
use std::net::SocketAddr;

/// The largest request that the WAL can store.
const REQUEST_BYTES_MAX: u64 = 64 << 20;
/// The keys that hold the address of a listener.
const ADDRESS_KEYS: [&str; 5] = ["listen", "grpc", "http", "tcp", "udp"];

pub(super) fn complete(conversion: &mut Conversion) {
    let Conversion { graph, report, .. } = conversion;
    let receivers = graph.sources.iter_mut().filter(|source| source.id.kind.is_listener());
    let offers = graph.destinations.all_mut().iter_mut().filter(|to| to.id.kind == DestinationKind::Prometheus);
    let receivers = receivers.map(|source| (source.id.to_string(), source.keys()));
    let offers = offers.map(|to| (to.id.to_string(), to.keys()));
    let mut budget = config::BUDGET_BYTES_DEFAULT;
    for (path, section) in receivers.chain(offers) {
        for key in ADDRESS_KEYS {
            replace_host_name(report, &path, section, key);
        }
        budget = budget.max(2 * limit_request(report, &path, section));
    }
    if budget > config::BUDGET_BYTES_DEFAULT {
        let memory = &mut graph.memory.get_or_insert_default().keys;
        memory.put("budget", Yaml::word(format!("{}MiB", budget.div_ceil(1 << 20))));
        memory.note("budget", "twice the largest `max_request`");
    }
}

fn replace_host_name(report: &mut Report, path: &str, section: &mut Map, key: &str) {
    let Some(address) = section.get(key).and_then(Yaml::plain).map(str::to_owned) else { return };
    let Some((host, port)) = address.rsplit_once(':') else { return };
    if host == "localhost" || address.parse::<SocketAddr>().is_ok() || port.parse::<u16>().is_err() {
        return;
    }
    section.put(key, Yaml::text(format!("0.0.0.0:{port}")));
    let what = format!("it listens on all addresses, because `{host}` is not an IP address");
    let fix = "write an IP address if the machine has other networks";
    report.add(ItemStatus::Changed, Default::default(), path, what, fix);
}

/// Returns the `max_request` of a section in bytes, or 0 if it has none.
fn limit_request(report: &mut Report, path: &str, section: &mut Map) -> u64 {
    let bytes = section.get("max_request").and_then(Yaml::plain).and_then(crate::unit::bytes).unwrap_or_default();
    if bytes > REQUEST_BYTES_MAX {
        section.put("max_request", Yaml::word("64MiB"));
        let what = "requests above 64 MiB are refused, although the old limit was higher";
        report.add(ItemStatus::Lost, Default::default(), path, what, "send smaller batches");
    }
    bytes.min(REQUEST_BYTES_MAX)
}
