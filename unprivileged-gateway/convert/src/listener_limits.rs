//! Completes the listeners of the result, whichever program they came from.
//!
//! The gateway listens only on IP addresses, and reserves the memory of a request from `memory.budget`.

use crate::conversion::Conversion;
use crate::report::ItemStatus;
use crate::yaml_output::{Map, Yaml};
use std::net::SocketAddr;

/// The largest request that the WAL can store.
const REQUEST_BYTES_MAX: u64 = 64 << 20;
/// The keys that hold the address of a listener.
const ADDRESS_KEYS: [&str; 3] = ["listen", "grpc", "http"];

pub(crate) fn complete(conversion: &mut Conversion) {
    let mut budget = config::BUDGET_BYTES_DEFAULT;
    for path in sections(&conversion.out) {
        let path: Vec<&str> = path.iter().map(String::as_str).collect();
        for key in ADDRESS_KEYS {
            replace_host_name(conversion, &path, key);
        }
        budget = budget.max(2 * limit_request(conversion, &path));
    }
    if budget > config::BUDGET_BYTES_DEFAULT {
        let memory = conversion.out.at(&["memory"]);
        memory.put("budget", Yaml::word(format!("{}MiB", budget.div_ceil(1 << 20))));
        memory.note("budget", "twice the largest `max_request`");
    }
}

fn sections(out: &Map) -> Vec<Vec<String>> {
    let below = |path: &[&str]| -> Vec<Vec<String>> {
        let names = out.map(path).into_iter().flat_map(Map::entries).filter(|(_, section)| section.map().is_some());
        names.map(|(name, _)| path.iter().copied().chain([name]).map(str::to_owned).collect()).collect()
    };
    [below(&["receive"]), below(&["receive", "syslog"]), below(&["send", "prometheus"])].concat()
}

fn replace_host_name(conversion: &mut Conversion, path: &[&str], key: &str) {
    let section = conversion.out.at(path);
    let Some(address) = section.get(key).and_then(Yaml::plain).map(str::to_owned) else { return };
    let Some((host, port)) = address.rsplit_once(':') else { return };
    if host == "localhost" || address.parse::<SocketAddr>().is_ok() || port.parse::<u16>().is_err() {
        return;
    }
    section.put(key, Yaml::text(format!("0.0.0.0:{port}")));
    let what = format!("it listens on all addresses, because `{host}` is not an IP address");
    let fix = "write an IP address if the machine has other networks";
    conversion.report.add(ItemStatus::Changed, Default::default(), &path.join("."), what, fix);
}

/// Returns the `max_request` of a section in bytes, or 0 if it has none.
fn limit_request(conversion: &mut Conversion, path: &[&str]) -> u64 {
    let section = conversion.out.at(path);
    let bytes = section.get("max_request").and_then(Yaml::plain).and_then(crate::unit::bytes).unwrap_or_default();
    if bytes > REQUEST_BYTES_MAX {
        section.put("max_request", Yaml::word("64MiB"));
        let what = "requests above 64 MiB are refused, although the old limit was higher";
        conversion.report.add(ItemStatus::Lost, Default::default(), &path.join("."), what, "send smaller batches");
    }
    bytes.min(REQUEST_BYTES_MAX)
}
