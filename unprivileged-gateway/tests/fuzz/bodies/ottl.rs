//! An arbitrary statement or condition of OTTL is either refused or runs, and leaves a request valid.

use model::attributes::put;
use model::envelope::IntakeMetadata;
use model::otlp::{RequestKind, check};
use model::proto::otlp::{any_value, log_record, request, resource_group, scope_group};
use model::wire::put_bytes;
use process::{Action, Selector, Stage, StagePipeline, StageSignal, StatementGroup};

const REQUEST_BYTES_MAX: usize = 64 << 20;

fn wrapped(number: u32, content: &[u8]) -> Vec<u8> {
    let mut message = Vec::new();
    put_bytes(&mut message, number, content);
    message
}

/// Each line is a statement. The text after its first ` where ` is also tried as a condition.
pub(crate) fn statements(data: &[u8]) {
    let body = wrapped(any_value::STRING_VALUE, br#"{"a":[1,"b c",{"d":null}]}"#);
    let mut record = wrapped(log_record::BODY, &body);
    let mut attributes = Vec::new();
    put(&mut attributes, "a", "2026-01-01 a=1");
    for pair in model::edit::all(&attributes, model::proto::otlp::resource::ATTRIBUTES) {
        put_bytes(&mut record, log_record::ATTRIBUTES, pair);
    }
    let scope = wrapped(scope_group::ITEMS, &record);
    let request = wrapped(request::RESOURCE_GROUPS, &wrapped(resource_group::SCOPE_GROUPS, &scope));
    let text = String::from_utf8_lossy(data);
    let statements = text.lines().map(|line| (String::new(), line.to_owned())).collect();
    let condition = text.split_once(" where ").and_then(|(_, rest)| rest.lines().next()).unwrap_or_default();
    let actions = [
        Action::Transform(vec![StatementGroup { statements, ..StatementGroup::default() }]),
        Action::Drop(Selector::Ottl { key: String::new(), text: condition.to_owned() }),
    ];
    for action in actions {
        let Ok(pipeline) = StagePipeline::new(&[Stage::new("fuzz", StageSignal::Logs, action)]) else { continue };
        let processed = pipeline.otlp(StageSignal::Logs, &request, &IntakeMetadata::default(), REQUEST_BYTES_MAX);
        if let Some(changed) = processed.expect("one small record fits").body {
            check(RequestKind::Logs, &changed).expect("the request stays valid");
        }
    }
}
