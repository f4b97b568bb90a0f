//! Checks that a route gives each record to exactly one target, and changes nothing else.

use crate::{KINDS, MAX, encoded, enriched, fields, owned, pipeline, stage};
use fixtures::Prng;
use logs::record::Record;
use metrics::series::{Part, SeriesWriter, parts};
use model::envelope::IntakeMetadata;
use model::otlp::check;
use model::signal::Signal;
use process::route::AllTenants;
use process::route::{Route, RouteSettings, Routed, Target};
use process::{Action, FrameFields, Selector};
use proptest::prelude::*;

const FRAME: FrameFields<'_> = FrameFields {
    source: "otlp",
    sender_tenant: "",
    received_at: 0,
    sent_as: None,
    labels: &[],
    has_unknown_pod: false,
    missing: None,
    disputed: None,
    is_stored: false,
};

fn settings(selector: &[(&str, &str)], from: &[&str]) -> RouteSettings {
    let tenant_fields = from.iter().map(|name| (*name).to_owned()).collect();
    RouteSettings {
        selector: fields(selector),
        tenant_fields,
        undecided_tenant: "undecided".to_owned(),
        default_tenant: "rest".into(),
        ..RouteSettings::default()
    }
}

fn tenant(name: &str) -> Target {
    Target::Tenant(name.to_owned())
}

/// Selects the records whose resource has this value, or else their scope. Otherwise their own value counts,
/// unless it is a namespace.
fn has_tenant(field: &str, value: &str) -> Selector {
    let ottl = |text: String| Selector::Ottl { key: "drop".to_owned(), text };
    let (field, by_name) = match field {
        "namespace" => ("k8s.namespace.name", ottl(value.is_empty().to_string())),
        _ => (field, fields(&[(field, &format!(r"\Q{value}\E"))])),
    };
    let or_else = |inner, level: &str| {
        let path = format!("{level}.attributes[\"{field}\"]");
        let is_blank = ottl(format!("{path} == nil or {path} == \"\""));
        let has_value = ottl(format!("{path} != \"\" and String({path}) == \"{value}\""));
        Selector::Any(vec![has_value, Selector::All(vec![is_blank, inner])])
    };
    ["scope", "resource"].into_iter().fold(by_name, or_else)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(26), ..Default::default() })]

    /// The stage `drop` is the reference: it must find all records of a part under its tenant, and as many in the
    /// whole.
    #[test]
    fn the_parts_of_a_request_hold_what_a_stage_would_select(seed in any::<u64>(), kind in 0..3_usize) {
        let mut rng = Prng(seed);
        let (signal, kind) = KINDS[kind];
        let request = encoded(signal, &mut rng);
        let intake_meta = enriched();
        let field = rng.pick(&["service.name", "http.method", "namespace"]);
        let selector = [rng.pick(&[("http.method", "GET|"), ("service.name", "shop|cart"), ("host.name", ".*")])];
        let of = [Signal::Logs, Signal::Traces, Signal::Metrics][signal as usize];
        let route = Route::new(&settings(&selector, &[field]), of).unwrap();
        let count = |condition: &Selector, request: &[u8], intake_meta: &IntakeMetadata| {
            let stages = pipeline(&[stage(signal, &selector, Action::Drop(condition.clone()))]);
            stages.otlp(signal, request, intake_meta, MAX).unwrap().tally.dropped_total()
        };
        let items = check(kind, &request).unwrap().items;
        let wanted = count(&fields(&selector), &request, &intake_meta);
        let parts = match route.otlp(signal, FRAME, &request, &intake_meta, &mut AllTenants::default()).unwrap() {
            Routed::Whole(target) => {
                prop_assert_eq!(wanted, if target == Target::Unwanted { 0 } else { items });
                return Ok(());
            }
            Routed::Parts(parts) => parts,
        };
        prop_assert_eq!(parts.values().map(|part| part.items).sum::<u32>(), items);
        prop_assert_eq!(parts.get(&Target::Unwanted).map_or(0, |part| part.items), items - wanted);
        for (target, part) in parts {
            let Target::Tenant(name) = target else { continue };
            let of_tenant = has_tenant(field, if name == "rest" { "" } else { &name });
            let own = IntakeMetadata { resources: part.resources, ..IntakeMetadata::default() };
            prop_assert_eq!(check(kind, &part.body).unwrap().items, part.items);
            prop_assert_eq!(count(&of_tenant, &part.body, &own), part.items);
            prop_assert_eq!(count(&of_tenant, &request, &intake_meta), part.items);
        }
    }
}

#[test]
fn rules_come_before_fields_and_only_a_listener_sets_the_senders_tenant() {
    let tenant_rules = vec![(fields(&[("job", "cart")]), "shop".to_owned())];
    let chosen = settings(&[("source", "otlp|pods"), ("attribute.source", "|x")], &["sender_tenant", "namespace"]);
    let route = Route::new(&RouteSettings { tenant_rules, ..chosen }, Signal::Logs).unwrap();
    let sender = FrameFields { sender_tenant: "a", ..FRAME };
    let table = [
        (sender, &[("job", "cart"), ("namespace", "n")][..], tenant("shop")),
        (sender, &[("namespace", "n")], tenant("a")),
        (FRAME, &[("sender_tenant", "a"), ("k8s.namespace.name", "n")], tenant("n")),
        (FRAME, &[], tenant("rest")),
        (FRAME, &[("namespace", "a|b")], Target::InvalidTenant("a|b".into())),
        (FRAME, &[("source", "y")], Target::Unwanted),
        (FrameFields { source: "journal", ..FRAME }, &[("source", "x")], Target::Unwanted),
    ];
    for (frame, labels, expected) in table {
        assert_eq!(route.of_labels(frame, &owned(labels)), expected, "{labels:?}");
    }
}

#[test]
fn a_condition_on_lines_selects_records_and_does_not_apply_to_other_signals() {
    let chosen = settings(&[("level", "error"), ("namespace", "shop")], &["team"]);
    let route = Route::new(&chosen, Signal::Logs).unwrap();
    let labels = owned(&[("namespace", "shop")]);
    let mut record = Record { text: b"level=error x".into(), ..Record::default() };
    record.metadata.set(b"team", b"blue");
    assert_eq!(route.of_record(FRAME, &labels, &record), Some(tenant("blue")));
    record.text = b"level=info x".into();
    assert_eq!(route.of_record(FRAME, &labels, &record), Some(Target::Unwanted));
    assert!(route.may_want(FRAME, &labels) && !route.may_want(FRAME, &[]));
    assert_eq!(Route::new(&chosen, Signal::Traces).unwrap().of_labels(FRAME, &labels), tenant("rest"));
}

#[test]
fn each_tenant_gets_its_series_and_only_their_metadata() {
    let mut writer = SeriesWriter::new(&[]);
    for (name, namespace) in [("a_total", "one"), ("b", "two"), ("go_gc", "two"), ("b", "")] {
        let labels = [("__name__", name), ("namespace", namespace)];
        writer.series(&labels[..1 + usize::from(!namespace.is_empty())], 1.0, 1);
    }
    let mut request = writer.finish();
    for name in ["a", "b"] {
        metrics::series::put_family(&mut request, name, metrics::series::Type::Counter, "", "");
    }
    let route = Route::new(&settings(&[("name", "a.*|b")], &["k8s.namespace.name"]), Signal::Metrics).unwrap();
    let Routed::Parts(routed) = route.series(FRAME, &request, &mut AllTenants::default()) else {
        panic!("the request is not split")
    };
    let shown = routed.iter().map(|(target, part)| {
        let families = parts(&part.body).filter_map(|part| match part.unwrap() {
            Part::Family(family) => Some(family.name.to_owned()),
            _ => None,
        });
        format!("{target:?} {} {}", part.items, families.collect::<String>())
    });
    let expected = ["Unwanted 1 ", r#"Tenant("one") 1 a"#, r#"Tenant("rest") 1 b"#, r#"Tenant("two") 1 b"#];
    assert_eq!(shown.collect::<Vec<_>>(), expected);
}
