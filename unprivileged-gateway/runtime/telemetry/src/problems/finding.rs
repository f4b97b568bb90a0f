//! What a component reports about one subject.

use super::Kind;
use api::{Cost, Problem};
use std::time::Duration;

/// The maximum lengths of the texts of a problem. Senders, backends and file names supply parts of them.
const NAME_BYTES_MAX: usize = 400;
const TEXT_BYTES_MAX: usize = 1_200;
/// The maximum number of subjects, and of nodes, that a problem names after the first.
pub(super) const EXAMPLES_MAX: usize = 5;

/// The unit of a problem's cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    RecordsWaiting,
    RecordsLost,
    RecordsAffected,
    BytesUnread,
    BytesLost,
    RequestsRefused,
    MessagesWaiting,
    MessagesAffected,
}

impl Unit {
    const fn name(self) -> &'static str {
        match self {
            Unit::RecordsWaiting => "records waiting",
            Unit::RecordsLost => "records lost",
            Unit::RecordsAffected => "records affected",
            Unit::BytesUnread => "bytes unread",
            Unit::BytesLost => "bytes lost",
            Unit::RequestsRefused => "requests refused",
            Unit::MessagesWaiting => "messages waiting",
            Unit::MessagesAffected => "messages affected",
        }
    }
}

/// Findings with the same kind and cause become one [`Problem`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub kind: Kind,
    /// The node and the start are filled in when it is listed, unless they are set.
    pub problem: Problem,
    /// How long it must have lasted before it is listed.
    pub delay: Duration,
    /// The key of the configuration that asks for the subject, if the built-in configuration can have that key.
    pub section: Option<String>,
}

impl Finding {
    /// `text` says what has happened to the subject, and `remedy` is a sentence that says what to do. Unless
    /// [`Finding::caused_by`] is called, the subject is a problem of its own.
    pub fn new(kind: Kind, subject: impl AsRef<str>, text: impl AsRef<str>, remedy: impl AsRef<str>) -> Finding {
        let subject = name(subject.as_ref());
        let problem = Problem {
            kind: kind.name().to_owned(),
            title: kind.title().to_owned(),
            is_at_risk: kind.is_at_risk(),
            cause: subject.clone(),
            subject,
            count: 1,
            node_count: 1,
            text: shortened(text.as_ref(), TEXT_BYTES_MAX),
            remedy: shortened(remedy.as_ref(), TEXT_BYTES_MAX),
            ..Problem::default()
        };
        Finding { kind, problem, delay: Duration::ZERO, section: None }
    }

    pub fn caused_by(mut self, cause: impl AsRef<str>) -> Finding {
        self.problem.cause = name(cause.as_ref());
        self
    }

    /// Keeps a state that is normal for a short time, such as during a start, off the list.
    pub fn after(mut self, delay: Duration) -> Finding {
        self.delay = delay;
        self
    }

    pub fn since(mut self, since_ms: u64) -> Finding {
        self.problem.since_ms = since_ms;
        self
    }

    /// An amount of zero means that the cost is not known.
    pub fn costing(mut self, amount: u64, unit: Unit) -> Finding {
        if amount > 0 {
            self.problem.cost = Some(Cost { amount, unit: unit.name().to_owned() });
        }
        self
    }

    /// Names the affected node, if that is not this one.
    pub fn on_node(mut self, node: &str) -> Finding {
        self.problem.node = name(node);
        self
    }

    /// Lets the finding stand for `count` subjects, of which `examples` names some besides the first.
    pub fn among(mut self, count: u64, examples: &[String]) -> Finding {
        self.problem.count = count.max(1);
        self.problem.examples = examples.iter().take(EXAMPLES_MAX).map(|example| name(example)).collect();
        self
    }

    pub fn asked_by(mut self, section: impl Into<String>) -> Finding {
        self.section = Some(section.into());
        self
    }
}

/// Makes a remedy of a phrase from an error message or the process log.
pub fn sentence(phrase: &str) -> String {
    let mut letters = phrase.chars();
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    first.into_iter().chain(letters).chain(['.']).collect()
}

/// Applies the limits of this node to a problem that another node has sent.
pub(super) fn limit(problem: &mut Problem) {
    let Problem { kind, title, cause, node, other_nodes, subject, examples, text, remedy, cost, .. } = problem;
    other_nodes.truncate(EXAMPLES_MAX);
    examples.truncate(EXAMPLES_MAX);

    let unit = cost.iter_mut().map(|cost| &mut cost.unit);
    for part in [kind, title, cause, node, subject].into_iter().chain(other_nodes).chain(examples).chain(unit) {
        *part = name(part);
    }
    for part in [text, remedy] {
        *part = shortened(part, TEXT_BYTES_MAX);
    }
}

fn name(text: &str) -> String {
    shortened(text, NAME_BYTES_MAX)
}

/// Returns a text as one line of at most `max` bytes. It omits the middle of a longer one, because an error has its
/// cause at the end, and a path its file name.
fn shortened(text: &str, max: usize) -> String {
    const OMISSION: &str = " … ";
    let line = text.trim().replace(model::visible::is_hidden, " ");
    if line.len() <= max {
        return line;
    }

    let half = (max - OMISSION.len()) / 2;
    let start = &line[..line.floor_char_boundary(half)];
    let end = &line[line.ceil_char_boundary(line.len() - half)..];
    format!("{start}{OMISSION}{end}")
}
