//! Visits every value of an OTLP record that a sender can fill with text: attributes at any depth, the body, names, and
//! the events, links, status and exemplars.

use crate::StageSignal;
use crate::attributes::{self, AttributeEdit, any_text, text_of};
use crate::forms::RecordView;
use logs::parse::ORIGINAL_LINE;
use model::any_value::Any;
use model::edit::{EditError, FieldEdit, edit, edit_each};
use model::proto::otlp::{any_value, array_value, key_value_list, log_record, span, span_event, span_link, status};

/// The name under which rules refer to the message of a span's status.
const STATUS_MESSAGE: &[u8] = b"status.message";

/// The new message, or `None` if it is unchanged.
pub(crate) type Edited = Result<Option<Vec<u8>>, EditError>;

/// What a text is within its record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role<'k> {
    /// The line, a string within a structured body, or a line that a parser has replaced.
    Line,
    /// The name of a span or a metric.
    Name,
    /// An attribute of a log record, or a label or metadata of a line, with its name. It may be a copy of a field.
    Copy(&'k [u8]),
    Other,
}

pub(crate) trait ValueEditor {
    /// Whether [`ValueEditor::named`] wants the value at this path. `key` is the last part of the path.
    fn names(&self, path: &[u8], key: &[u8]) -> bool;

    /// Edits such a value as a whole. If it is kept, its texts are visited.
    fn named(&mut self, path: &[u8], key: &[u8], text: &[u8]) -> AttributeEdit;

    /// Returns the replacement for a string, a number or bytes.
    fn text(&mut self, role: Role<'_>, text: &[u8]) -> Option<Vec<u8>>;
}

/// Replaces invalid UTF-8, which a protobuf string must not contain.
fn valid(text: Vec<u8>) -> Vec<u8> {
    String::from_utf8_lossy(&text).into_owned().into_bytes()
}

/// Edits the attributes that have this field number in a message. Without a role, each is a [`Role::Copy`].
pub(crate) fn edit_pairs(message: &[u8], number: u32, role: Option<Role<'_>>, editor: &mut dyn ValueEditor) -> Edited {
    edit_pairs_below(message, number, b"", role, editor)
}

fn edit_pairs_below(
    message: &[u8],
    number: u32,
    parent: &[u8],
    role: Option<Role<'_>>,
    editor: &mut dyn ValueEditor,
) -> Edited {
    /// A longer path is no name in a rule, and repeating it for each key would take quadratic time.
    const PARENT_BYTES_MAX: usize = 256;
    attributes::change(message, number, &mut |key, value| {
        let joined = match parent.len() {
            1..=PARENT_BYTES_MAX => Some([parent, key].join(&b'.')),
            _ => None,
        };
        let path = joined.as_deref().unwrap_or(key);
        if editor.names(path, key)
            && let edit @ (AttributeEdit::Drop | AttributeEdit::Value(_)) = editor.named(path, key, &text_of(value)?)
        {
            return Ok(edit);
        }
        // `MATCHED_FIELD` holds the parsed fields that are not stored, among them the line before a parser replaced it.
        let is_line = number == log_record::MATCHED_FIELD && key.starts_with(ORIGINAL_LINE.as_bytes());
        let role = if is_line { Role::Line } else { role.unwrap_or(Role::Copy(key)) };
        Ok(edit_any(value, path, role, editor)?.map_or(AttributeEdit::Keep, AttributeEdit::Encoded))
    })
}

/// Edits an `AnyValue`. A number that changes becomes a string.
fn edit_any(any: &[u8], path: &[u8], role: Role<'_>, editor: &mut dyn ValueEditor) -> Edited {
    if matches!(Any::parse(any), Ok(Any::Int(_) | Any::Double(_))) {
        return Ok(editor.text(role, &text_of(any)?).map(|text| any_text(&text)));
    }
    edit(any, |number, content| {
        Ok(FieldEdit::from(match number {
            any_value::STRING_VALUE => editor.text(role, content).map(valid),
            any_value::BYTES_VALUE => editor.text(role, content),
            any_value::ARRAY_VALUE => {
                edit_each(content, array_value::VALUES, |item| Ok(edit_any(item, path, role, editor)?.into()))?
            }
            any_value::KVLIST_VALUE => edit_pairs_below(content, key_value_list::VALUES, path, Some(role), editor)?,
            _ => None,
        }))
    })
}

/// Edits the strings that have this field number in a message.
pub(crate) fn edit_text(message: &[u8], number: u32, role: Role<'_>, editor: &mut dyn ValueEditor) -> Edited {
    edit_each(message, number, |text| Ok(editor.text(role, text).map(valid).into()))
}

/// A message that is edited in several steps.
pub(crate) struct Editing<'m> {
    original: &'m [u8],
    edited: Option<Vec<u8>>,
}

impl<'m> Editing<'m> {
    pub(crate) fn new(original: &'m [u8]) -> Editing<'m> {
        Editing { original, edited: None }
    }

    pub(crate) fn current(&self) -> &[u8] {
        self.edited.as_deref().unwrap_or(self.original)
    }

    pub(crate) fn then(mut self, step: impl FnOnce(&[u8]) -> Edited) -> Result<Editing<'m>, EditError> {
        self.edited = step(self.current())?.or(self.edited);
        Ok(self)
    }

    pub(crate) fn finish(self) -> Option<Vec<u8>> {
        self.edited
    }
}

/// Edits `content`, which is the record of the view or an edited form of it. If `has_copies`, the attributes of a log
/// record may hold text that a parser has copied out of its body.
pub(crate) fn edit_record(
    view: &RecordView<'_>,
    content: &[u8],
    has_copies: bool,
    editor: &mut dyn ValueEditor,
) -> Edited {
    let role = if has_copies { None } else { Some(Role::Other) };
    let record = Editing::new(content).then(|record| edit_pairs(record, view.attributes(), role, editor))?;
    let record = match (view.shared.signal, view.exemplars()) {
        (StageSignal::Logs, _) => edit_log_parts(record, has_copies, editor)?,
        (StageSignal::Traces, _) => {
            record.then(|span| edit(span, |number, part| Ok(edit_span_part(number, part, editor)?.into())))?
        }
        (StageSignal::Metrics, Some((exemplars, attributes))) => record.then(|point| {
            edit_each(point, exemplars, |exemplar| Ok(edit_pairs(exemplar, attributes, role, editor)?.into()))
        })?,
        (StageSignal::Metrics, None) => record,
    };
    Ok(record.finish())
}

/// Edits the values of a log record other than its attributes.
fn edit_log_parts<'m>(
    record: Editing<'m>,
    has_copies: bool,
    editor: &mut dyn ValueEditor,
) -> Result<Editing<'m>, EditError> {
    let mut record = record.then(|record| {
        edit_each(record, log_record::BODY, |body| Ok(edit_any(body, b"", Role::Line, editor)?.into()))
    })?;
    if has_copies {
        record = record.then(|record| edit_pairs(record, log_record::MATCHED_FIELD, None, editor))?;
    }
    record = record.then(|record| edit_text(record, log_record::SEVERITY_TEXT, Role::Other, editor))?;
    record.then(|record| edit_text(record, log_record::EVENT_NAME, Role::Other, editor))
}

fn edit_span_part(number: u32, part: &[u8], editor: &mut dyn ValueEditor) -> Edited {
    match number {
        span::EVENTS => edit_event_or_link(part, span_event::ATTRIBUTES, span_event::NAME, editor),
        span::LINKS => edit_event_or_link(part, span_link::ATTRIBUTES, span_link::TRACE_STATE, editor),
        span::NAME => Ok(editor.text(Role::Name, part).map(valid)),
        span::TRACE_STATE => Ok(editor.text(Role::Other, part).map(valid)),
        span::STATUS => edit_each(part, status::MESSAGE, |message| Ok(edit_status_message(message, editor))),
        _ => Ok(None),
    }
}

/// Edits the attributes and the one text of a message, which have these field numbers.
fn edit_event_or_link(part: &[u8], attributes: u32, text: u32, editor: &mut dyn ValueEditor) -> Edited {
    let part = Editing::new(part).then(|part| edit_pairs(part, attributes, Some(Role::Other), editor))?;
    Ok(part.then(|part| edit_text(part, text, Role::Other, editor))?.finish())
}

fn edit_status_message(message: &[u8], editor: &mut dyn ValueEditor) -> FieldEdit {
    if editor.names(STATUS_MESSAGE, STATUS_MESSAGE) {
        match editor.named(STATUS_MESSAGE, STATUS_MESSAGE, message) {
            AttributeEdit::Drop => return FieldEdit::Drop,
            AttributeEdit::Value(text) => return FieldEdit::Put(valid(text)),
            _ => {}
        }
    }
    editor.text(Role::Other, message).map(valid).into()
}
