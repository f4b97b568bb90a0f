//! Settings that take effect only after a restart. A reload keeps their old values and lists them.
//!
//! If a new setting would be unsafe in combination with a kept one, it is kept too ([`retain_fixed`]).

use crate::{Config, Storage};

/// Returns the new configuration with the old restart-only settings, and the keys that need a restart.
pub fn retain_fixed(old: &Config, mut new: Config) -> (Config, Vec<&'static str>) {
    let mut pending = Vec::new();
    let mut hold = |key, same: bool| {
        if !same {
            pending.push(key);
        }
        !same
    };
    hold("node.name", old.node.name == new.node.name);
    hold("node.max_delay", old.node.max_delay == new.node.max_delay);
    hold("node.wait_for_clock", old.node.wait_for_clock == new.node.wait_for_clock);
    // The pattern names every field, so that a new one does not compile until it is listed.
    let Storage { path, max, commit_window, compress, shards, retain, ephemeral, reroute_backlog: _ } = &old.storage;
    hold("storage.path", *path == new.storage.path);
    hold("storage.max", *max == new.storage.max);
    hold("storage.commit_window", *commit_window == new.storage.commit_window);
    hold("storage.compress", *compress == new.storage.compress);
    hold("storage.shards", *shards == new.storage.shards);
    // A signal that is no longer listed keeps its time, so that the records of a removed rule can still be released.
    hold("storage.retain", retain.keys().all(|signal| new.storage.retain.contains_key(signal)));
    hold("storage.ephemeral", *ephemeral == new.storage.ephemeral);
    let budget = hold("memory.budget", old.memory.budget == new.memory.budget);
    // Combining a new address or certificate with the old credentials, or the reverse, could admit the wrong users or
    // lock everyone out.
    let listener = (&old.http.listen, &old.http.tls) == (&new.http.listen, &new.http.tls);
    if hold("http.listen or http.tls", listener) {
        new.http = old.http.clone();
    }
    hold("probe", old.probe == new.probe);
    hold("kubernetes", old.kubernetes == new.kubernetes);
    hold("cluster", old.cluster == new.cluster);
    hold("local_view", old.local_view == new.local_view);
    for (_, max_request) in new.receive.request_limits().into_iter().filter(|_| budget) {
        // A request larger than half the budget could starve forever.
        *max_request = (*max_request).min(old.memory.budget / 2);
    }
    let Config { node, mut storage, mut memory, probe, kubernetes, cluster, local_view, .. } = old.clone();
    memory.state = new.memory.state;
    storage.reroute_backlog = new.storage.reroute_backlog;
    storage.retain.extend(&new.storage.retain);
    (Config { node, storage, memory, probe, kubernetes, cluster, local_view, ..new }, pending)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Auth, Loki, Otlp};

    #[test]
    fn restart_only_settings_are_kept_and_listed_and_others_are_applied() {
        let old = Config::default();
        let mut requested = old.clone();
        requested.storage.max *= 2;
        requested.http.hosts = vec!["telemetry.example".into()];
        let loki = Loki { url: "http://loki:3100".into(), ..serde_json::from_str(r#"{"url":"x"}"#).unwrap() };
        requested.send.loki.insert("logs".into(), loki);
        let (new, pending) = retain_fixed(&old, requested.clone());
        assert_eq!(pending, ["storage.max"]);
        assert_eq!((new.storage.max, &new.http.hosts), (old.storage.max, &requested.http.hosts));
        assert_eq!(new.send, requested.send);
        assert_eq!(retain_fixed(&new, new.clone()), (new, Vec::new()));
    }

    #[test]
    fn a_change_of_storage_ephemeral_is_listed() {
        let old = Config::default();
        let mut requested = old.clone();
        requested.storage.ephemeral = true;
        assert_eq!(retain_fixed(&old, requested), (old, vec!["storage.ephemeral"]));
    }

    #[test]
    fn credentials_are_kept_with_their_listener_and_max_request_with_the_budget() {
        let old = Config::default();
        let mut requested = old.clone();
        requested.http.listen = "0.0.0.0:1".parse().unwrap();
        requested.http.auth = Auth::Open;
        requested.memory.budget *= 4;
        requested.receive.otlp = Some(Otlp { max_request: old.memory.budget, ..Otlp::default() });
        let (new, pending) = retain_fixed(&old, requested);
        assert_eq!(pending, ["memory.budget", "http.listen or http.tls"]);
        assert_eq!(new.http, old.http);
        assert_eq!(new.receive.otlp.unwrap().max_request, old.memory.budget / 2);
    }
}
