//! Compares lines and spans with a search, in the form in which they are held and before they are shortened for
//! display.
//!
//! The crate `expression` defines what a search means. The crate `process` presents the records to it, as it does
//! for rules, and [`hint`] says what their stored bytes must contain.

pub(crate) mod hint;
pub(crate) mod line;

use crate::log_line::UNKNOWN;
use expression::query::{Query, mistake};
use hint::Hint;
use model::signal::Signal;

pub(crate) struct Search {
    pub(crate) query: Query,
    pub(crate) hint: Hint,
}

impl Search {
    pub(crate) fn new(text: &str, signal: Signal) -> Search {
        let query = Query::new(text, signal);
        Search { hint: Hint::of(&query.required), query }
    }
}

/// Explains how the text of a search is understood.
pub fn explain(text: &str, signal: Signal) -> api::SearchTerms {
    let Query { description, highlights, .. } = Query::new(text, signal);
    let literal = expression::query::phrase(text.trim());
    let is_literal = Query::new(&literal, signal).description == description || description.is_empty();
    let mistake = mistake::find(text, signal);

    api::SearchTerms {
        description,
        highlights,
        literal: (!is_literal).then_some(literal),
        mistake: mistake.as_ref().map(|mistake| format!("The search has {}.", mistake.what)),
        respelled: mistake.and_then(|mistake| mistake.respelled),
    }
}

/// Returns the level that a user means by a name such as `WARNING`.
pub fn level_named(name: &str) -> Option<&'static str> {
    logs::level::named(name.as_bytes()).or(name.eq_ignore_ascii_case(UNKNOWN).then_some(UNKNOWN))
}
