//! Tests the way from a service's name to its own functions: selection, curve, condensed stacks and trunk.

use super::*;
use crate::View;
use ipc::stacks::StringTable;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, TracesData};
use pprof::{Limits, Location, ProfileHeader, Stack, Tables};
use prost::Message;
use std::time::Duration;

const T0_NS: u64 = 1_700_000_000_000_000_000;
const WINDOW_NS: u64 = 15_000_000_000;
const DJANGO: &str = "/srv/venv/lib/python3.11/site-packages/django/core.py";

/// Returns the kind and the file of a frame, which the first word of its name determines.
fn origin(name: &str) -> (LocationKind, &'static str) {
    match name.split(['_', '.']).next().unwrap_or_default() {
        "app" => (LocationKind::Python, "/srv/shop.py"),
        "django" => (LocationKind::Python, DJANGO),
        "Py" => (LocationKind::User, "/usr/lib/libpython3.11.so.1.0"),
        "libc" => (LocationKind::User, "/usr/lib/libc.so.6"),
        "numpy" => (LocationKind::User, "/srv/venv/lib/python3.11/site-packages/numpy/umath.so"),
        "sys" | "ep" => (LocationKind::Kernel, ""),
        "org" | "com" | "java" | "StubRoutines" => (LocationKind::Java, "Some.java"),
        _ => (LocationKind::User, "/usr/bin/server"),
    }
}

/// Adds the window with the number `at`. Each stack is a PID, a count and the frames from the root on.
fn add(view: &View, at: u64, name: &str, stacks: &[(u32, u64, &str)]) {
    let mut strings = StringTable::default();
    let mut locations = Vec::new();
    let mut number = |name: &str| {
        let (kind, file) = origin(name);
        let function = strings.number(name);
        let file = strings.number(file);
        locations.push(Location { address: 0, mapping: 0, function, file, line: 0, kind });
        locations.len() as u32 - 1
    };
    let frames: Vec<Vec<u32>> = stacks.iter().map(|(.., text)| text.rsplit(' ').map(&mut number).collect()).collect();
    let strings = strings.into_list();
    let strings: Vec<&str> = strings.iter().map(String::as_str).collect();
    let header = ProfileHeader {
        time_ns: T0_NS + at * WINDOW_NS,
        duration_ns: WINDOW_NS,
        period_ns: WINDOW_NS / 100,
        off_cpu: name == pprof::OFF_CPU,
        processes: vec![(7, "gunicorn"), (8, "celery")],
        closed_paths: Vec::new(),
    };
    let stacks =
        stacks.iter().zip(&frames).map(|(&(pid, count, _), locations)| Stack { pid, count, end: 0, locations });
    let tables = Tables { strings: &strings, mappings: &[], locations: &locations };
    let profile = pprof::build(&header, tables, stacks, Limits::default()).unwrap().remove(0).pprof;
    let enrichment = [("__name__", name), ("service_name", "ebpf/container/c0ffee")];
    let enrichment = enrichment.map(|(name, value)| (name.into(), value.into())).into();
    let intake_meta = IntakeMetadata { received_at: header.time_ns, enrichment, ..IntakeMetadata::default() };
    view.profiles(at + 1, &intake_meta, &store::profiles::gzip(&profile).unwrap()).unwrap();
}

fn view() -> View {
    View::new(1 << 20, Duration::from_secs(900))
}

fn condensed(name: &str, stacks: &[(u32, u64, &str)]) -> MergedProfile {
    let view = view();
    add(&view, 0, name, stacks);
    view.profile(&ProfileQuery { is_condensed: true, off_cpu: name == pprof::OFF_CPU, ..ProfileQuery::default() })
}

#[test]
fn a_profile_is_found_by_every_name_that_the_web_ui_shows() {
    let view = view();
    add(&view, 0, pprof::CPU, &[(7, 10, "app_view"), (8, 1, "main")]);
    let samples = |service: &str| {
        view.profile(&ProfileQuery { service: service.into(), ..ProfileQuery::default() }).flame_graph().samples
    };
    let names = ["ebpf/container/c0ffee", "container/c0ffee", "gunicorn", "shop.py", "celery", "ebpf"];
    assert_eq!(names.map(samples), [11, 11, 10, 10, 1, 0]);
}

/// Sends one span of each resource on a connection that these processes share. Returns the process of the first span,
/// and whether its service has profiles.
fn link_of_span(resources: &[&[(&str, &str)]], pids: &[u32]) -> (Option<Instance>, bool) {
    let attribute = |(key, text): &(&str, &str)| {
        let value = Some(AnyValue { value: Some(Value::StringValue((*text).into())) });
        KeyValue { key: (*key).into(), value, ..KeyValue::default() }
    };
    let resource_spans = resources.iter().zip(1..).map(|(pairs, trace)| {
        let spans = vec![Span { trace_id: vec![trace; 16], span_id: vec![1; 8], ..Span::default() }];
        let resource = Some(Resource { attributes: pairs.iter().map(attribute).collect(), ..Resource::default() });
        ResourceSpans { resource, scope_spans: vec![ScopeSpans { spans, ..Default::default() }], ..Default::default() }
    });
    let raw = TracesData { resource_spans: resource_spans.collect() }.encode_to_vec();
    let view = crate::tests::stored_view::StoredView::new(1 << 20);
    let intake_meta = IntakeMetadata { received_at: T0_NS, connection: Some(1), ..Default::default() };
    view.traces(&intake_meta, &raw);
    for &pid in pids {
        let process = ProcessSamples {
            pid,
            comm: "app".into(),
            script: "".into(),
            service: String::new(),
            samples: 1,
            resident_bytes: None,
        };
        view.buffers().profiles.senders.add_process(1, &process, T0_NS);
    }
    let span = view.trace(&"01".repeat(16)).unwrap().spans.remove(0);
    (span.instance, span.has_profiles)
}

#[test]
fn a_span_leads_to_the_only_process_of_its_connection_unless_that_is_a_relay() {
    let [orders, billing] = [("service.name", "orders"), ("service.name", "billing")];
    assert_eq!(link_of_span(&[&[orders], &[orders]], &[7]), (Some(Instance::Process { pid: 7 }), true));
    assert_eq!(link_of_span(&[&[orders]], &[7, 8]), (None, true));
    assert_eq!(link_of_span(&[&[orders], &[billing]], &[7]), (None, false));
    assert_eq!(link_of_span(&[&[billing], &[orders]], &[7]), (None, false));
    assert_eq!(link_of_span(&[&[orders, ("k8s.pod.name", "orders-0")]], &[7]), (None, false));
}

#[test]
fn the_curve_is_that_of_the_selection_and_ignores_the_time_range() {
    let view = view();
    add(&view, 0, pprof::CPU, &[(8, 100, "main")]);
    add(&view, 1, pprof::CPU, &[(8, 100, "main"), (7, 50, "app_view")]);
    add(&view, 2, pprof::CPU, &[(8, 100, "main"), (7, 75, "app_view")]);
    let from_ms = Some((T0_NS + 2 * WINDOW_NS) / 1_000_000);
    let query = ProfileQuery { service: "gunicorn".into(), from_ms, with_timeline: true, ..ProfileQuery::default() };
    let graph = view.profile(&query).flame_graph();
    assert_eq!((graph.samples, graph.timeline.unwrap().cores), (75, vec![0.0, 0.5, 0.75]));
}

#[test]
fn the_curve_does_not_drop_in_a_point_that_is_partly_covered() {
    let view = View::new(1 << 20, Duration::from_secs(9_000));
    for at in [0, 400] {
        add(&view, at, pprof::CPU, &[(8, 100, "main")]);
    }
    let CpuTimeline { step_ms, cores, .. } = view.processes(&ProfileQuery::default()).timeline;
    assert_eq!((step_ms, cores.first(), cores.last()), (30_000, Some(&0.5), Some(&1.0)));
}

#[test]
fn the_time_of_an_interpreter_or_a_sleep_belongs_to_the_caller() {
    for (name, stack, expected) in [
        (pprof::CPU, "Py_start libc_main Py_Main app_view Py_Call app_hot Py_Add", "app_view;app_hot"),
        (pprof::CPU, "app_hot Py_Call numpy_dot libc_memcpy sys_fault", "app_hot;numpy_dot;libc_memcpy;sys_fault"),
        (pprof::CPU, "libc_clone Py_Finalize", "libc_clone;Py_Finalize"),
        (pprof::CPU, "libc_clone StubRoutines_1 com.shop.Cart.add", "com.shop.Cart.add"),
        (pprof::OFF_CPU, "app_view Py_Sleep libc_nanosleep sys_call sys_schedule", "app_view"),
        (pprof::OFF_CPU, "libc_main serve libc_epoll sys_call sys_schedule", "libc_main;serve"),
        (pprof::OFF_CPU, "libc_clone sys_schedule", "libc_clone;sys_schedule"),
    ] {
        let folded = condensed(name, &[(7, 3, stack)]).folded().unwrap();
        assert_eq!(String::from_utf8(folded).unwrap(), format!("{expected} 3\n"));
    }
}

#[test]
fn threads_that_wait_for_work_are_omitted_from_the_time_asleep() {
    let idle = [(7, 80, "django_worker django_get libc_wait"), (7, 15, "app_main libc_epoll ep_poll sys_schedule")];
    let waiting = (7, 5, "django_worker app_convert django_lock libc_wait");
    let graph = condensed(pprof::OFF_CPU, &[idle[0], idle[1], waiting]).flame_graph();
    assert_eq!((graph.samples, graph.idle_samples), (5, 95));
    assert_eq!(condensed(pprof::OFF_CPU, &idle[..1]).flame_graph().samples, 80, "no function is known as its own");
    assert_eq!(condensed(pprof::CPU, &[idle[0], waiting]).flame_graph().samples, 85);
}

#[test]
fn the_trunk_has_the_frameworks_and_none_of_the_applications_functions() {
    let trunk = |stacks: &[(u32, u64, &str)]| {
        let graph = condensed(pprof::CPU, stacks).flame_graph();
        let name = |at: &u32| graph.names[graph.nodes[*at as usize][1] as usize].as_str();
        graph.trunk.iter().map(name).collect::<Vec<_>>().join(" ")
    };
    let hot = "django_a django_b django_c django_d app_view app_price django_e django_f app_hot";
    assert_eq!(trunk(&[(7, 95, hot), (7, 5, "django_a django_b django_log")]), "django_a django_b django_c django_d");
    assert_eq!(trunk(&[(7, 50, hot), (7, 50, "django_a django_b django_log")]), "", "the time splits early");
    let java = "java.Thread org.apache.A org.apache.B com.shop.Cart java.a java.b java.c java.d java.e";
    assert_eq!(trunk(&[(7, 1, java)]), "java.Thread org.apache.A org.apache.B java.a java.b java.c");
    assert_eq!(trunk(&[(7, 1, "a b c d e f g h i j k l")]), "a b c");
    let rust = "std::rt::lang_start <tokio::Runtime>::block_on <hyper::Connection>::poll <shop::Cart>::add a b";
    assert_eq!(trunk(&[(7, 1, rust)]), "std::rt::lang_start <tokio::Runtime>::block_on <hyper::Connection>::poll");
}
