use super::*;
use model::wire::put_bytes;

/// Builds a request with one resource attribute and one empty record.
fn request(attribute: &str, value: &str) -> Vec<u8> {
    let mut resource = Vec::new();
    let mut resource_logs = Vec::new();
    let mut request = Vec::new();
    put_bytes(&mut resource, 1, &resource::encode(attribute, value));
    put_bytes(&mut resource_logs, 1, &resource);
    put_bytes(&mut resource_logs, 2, &[0x12, 0]);
    put_bytes(&mut request, 1, &resource_logs);
    request
}

#[test]
fn memory_does_not_grow_with_the_number_of_resources() {
    let mut encoder = Encoder::new(Options::default());
    let intake_meta = IntakeMetadata::default();
    for n in 0..20_000 {
        let value = format!("{n:0>500}");
        let added = encoder.add(n, &intake_meta, &request("host.name", &value));
        assert_eq!(added.entries, 1);
        encoder.finish(&Packing::default());
    }
    assert!(encoder.cache.bytes() < 5 << 20, "{}", encoder.cache.bytes());
    // A resource that is too large to cache is still sent.
    let added = encoder.add(1, &intake_meta, &request("host.name", &"x".repeat(1 << 20)));
    assert_eq!((added.entries, added.cut), (1, 1));
    assert!(encoder.cache.bytes() < 5 << 20, "{}", encoder.cache.bytes());
}

#[test]
fn the_buffers_of_many_streams_are_reused_within_a_limit() {
    let mut encoder = Encoder::new(Options::default());
    encoder.spare_bytes = 256 << 10;
    for n in 0..2_000 {
        encoder.add(n, &IntakeMetadata::default(), &request("service.name", &n.to_string()));
    }
    encoder.finish(&Packing::default());
    assert!(encoder.free_streams.len() >= 200);
    assert!(encoder.free_streams.iter().map(Stream::memory).sum::<usize>() <= encoder.spare_bytes);
}

#[test]
fn the_same_bytes_from_two_pods_are_two_streams() {
    let mut encoder = Encoder::new(Options::default());
    for pod in ["a", "b", "a"] {
        let enrichment = vec![("k8s.pod.name".to_owned(), pod.to_owned())];
        let intake_meta = IntakeMetadata { enrichment, ..IntakeMetadata::default() };
        encoder.add(1, &intake_meta, &request("service.name", "s"));
    }
    let pushes = encoder.finish(&Packing::default());
    let [push] = &pushes[..] else { panic!("expected exactly one push") };
    let stream = |pod| format!(r#"{{exporter="OTLP", job="s", pod="{pod}", service_name="s"}}"#);
    assert_eq!((push.entries, &push.streams), (3, &vec![stream("b"), stream("a")]));
}

#[test]
fn an_attribute_is_a_label_only_in_requests_that_promote_it() {
    let mut encoder = Encoder::new(Options::default());
    let mut streams = |promoted: &[&str]| {
        let promoted = promoted.iter().map(|name| (*name).to_owned()).collect();
        encoder.add(1, &IntakeMetadata { promoted, ..IntakeMetadata::default() }, &request("cost.center", "7"));
        encoder.finish(&Packing::default()).remove(0).streams
    };
    assert_eq!(streams(&[]), [r#"{exporter="OTLP"}"#]);
    assert_eq!(streams(&["team", "cost.center"]), [r#"{cost_center="7", exporter="OTLP"}"#]);
}

#[test]
fn request_that_expands_greatly_is_sent_in_bounded_pushes() {
    // Each record has two bytes, but is sent with 4 KiB of resource attributes.
    let mut scope_logs = Vec::new();
    for _ in 0..10_000 {
        put_bytes(&mut scope_logs, 2, &[]);
    }
    let mut resource = Vec::new();
    let mut resource_logs = Vec::new();
    let mut bytes = Vec::new();
    put_bytes(&mut resource, 1, &resource::encode("host.name", &"x".repeat(4_096)));
    put_bytes(&mut resource_logs, 1, &resource);
    put_bytes(&mut resource_logs, 2, &scope_logs);
    put_bytes(&mut bytes, 1, &resource_logs);
    let mut encoder = Encoder::new(Options::default());
    let mut resume_point = Some(ResumePoint::default());
    let mut entries = 0;
    let mut pushes = 0;
    while let Some(from) = resume_point {
        let added = encoder.add_from(1, &IntakeMetadata::default(), &bytes, from, 1 << 20);
        resume_point = added.next;
        entries += added.entries;
        pushes += 1;
        assert!(encoder.bytes() < (1 << 20) + 8_192);
        assert!(encoder.finish(&Packing::default()).iter().all(|p| p.raw_bytes < (1 << 20) + 9_000));
    }
    assert_eq!((entries, pushes), (10_000, 40));
}

#[test]
fn unreadable_record_is_rejected_and_the_others_are_sent() {
    let mut scope_logs = Vec::new();
    let mut resource_logs = Vec::new();
    let mut bytes = Vec::new();
    for record in [&[][..], b"\x2a\x05x", b"\x08\x01", &[]] {
        put_bytes(&mut scope_logs, 2, record);
    }
    put_bytes(&mut resource_logs, 2, &scope_logs);
    put_bytes(&mut bytes, 1, &resource_logs);
    let mut encoder = Encoder::new(Options::default());
    let added = encoder.add(1, &IntakeMetadata::default(), &bytes);
    let reasons: Vec<_> = added.rejected_records.iter().map(|o| (o.reason, &o.detail[..])).collect();
    let short = ("malformed", WireError::Short.text());
    assert_eq!((added.entries, reasons), (2, vec![short, ("malformed", WireError::Type.text())]));
    assert_eq!(added.malformed, None);

    bytes.push(0x0a); // This truncates the request itself.
    let added = encoder.add(2, &IntakeMetadata::default(), &bytes);
    assert_eq!((added.entries, added.rejected_records.len()), (2, 2));
    assert!(added.malformed.is_some());
}

/// Returns the pushes of at most 100,000 bytes for services with these numbers of entries of 18 bytes.
fn pushes_of(services: &[(&str, usize)], packing: &Packing<'_>) -> Vec<Push> {
    let mut encoder = Encoder::new(Options::default());
    encoder.set_push_bytes(100_000);
    for (service, records) in services {
        let mut resource = Vec::new();
        let mut resource_logs = Vec::new();
        let mut bytes = Vec::new();
        put_bytes(&mut resource, 1, &resource::encode("service.name", service));
        put_bytes(&mut resource_logs, 1, &resource);
        put_bytes(&mut resource_logs, 2, &[0x12, 0].repeat(*records));
        put_bytes(&mut bytes, 1, &resource_logs);
        encoder.add(1, &IntakeMetadata::default(), &bytes);
    }
    let pushes = encoder.finish(packing);
    assert!(pushes.iter().all(|push| push.raw_bytes <= 100_000));
    let entries = pushes.iter().map(|push| push.entries as usize);
    assert_eq!(entries.sum::<usize>(), services.iter().map(|(_, records)| records).sum::<usize>());
    pushes
}

#[test]
fn streams_are_split_only_to_save_a_push() {
    let names: Vec<String> = (0..20).map(|n| format!("service-{n}")).collect();
    for (streams, parts) in [(1, 4), (4, 4), (5, 8), (6, 10), (20, 20)] {
        let services: Vec<_> = names[..streams].iter().map(|name| (name.as_str(), 20_000 / streams)).collect();
        let pushes = pushes_of(&services, &Packing::default());
        assert_eq!(pushes.len(), 4, "{streams} streams");
        assert!(pushes.iter().map(|push| push.streams.len()).sum::<usize>() <= parts, "{streams} streams");
    }
}

#[test]
fn a_stream_that_must_be_alone_shares_no_push() {
    let alone = |stream: crate::loki::Part<'_>| stream.labels().contains("late");
    let pushes =
        pushes_of(&[("busy", 40), ("late", 9_000), ("quiet", 3)], &Packing { alone: &alone, ..Packing::default() });
    let service = |labels: &String| labels.rsplit('"').nth(1).unwrap_or_default().to_owned();
    let services: Vec<Vec<String>> = pushes.iter().map(|push| push.streams.iter().map(service).collect()).collect();
    assert_eq!(services, [&["late"][..], &["late"], &["quiet", "busy"]]);
}

#[test]
fn frame_labels_replace_the_defaults_and_journal_entries_have_their_own() {
    let mut encoder = Encoder::new(Options::default());
    let mut streams = |labels: &[(&str, &str)], attribute| {
        let labels = labels.iter().map(|(attribute, label)| ((*attribute).into(), (*label).into())).collect();
        encoder.add(1, &IntakeMetadata { labels, ..IntakeMetadata::default() }, &request(attribute, "a"));
        encoder.finish(&Packing::default()).remove(0).streams
    };
    assert_eq!(streams(&[], "host.name"), [r#"{exporter="OTLP"}"#]);
    assert_eq!(streams(&[("host.name", "host")], "host.name"), [r#"{host="a"}"#]);
    assert_eq!(streams(&[], crate::loki::JOURNAL), [r#"{job="a"}"#]);
}
