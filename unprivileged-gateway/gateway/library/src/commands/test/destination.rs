//! Applies the `where` and the `hold_back` of the destination that a case names.

use super::test_file::{Case, HOLD_BACK, Sample, WHERE};
use config::{Config, Routing};
use logs::chunk::join::LineAssembler;
use model::envelope;
use process::route::Target;
use store::intake::IncomingFrame;
use store::reader::file_lines;
use store::reader::router::Router;
use wal::{DestinationId, Frame};

/// Returns the key that keeps the record of a frame from the destination, if any does.
pub(super) fn withheld_by(config: &Config, case: &Case, incoming: &IncomingFrame) -> Option<&'static str> {
    let (kind, name) = case.destination()?.split_once('/')?;
    let mut routing = config.send.find(case.destination()?)?.routing();
    for except in routing.hold_back.values_mut().filter_map(|rule| rule.except.as_mut()) {
        match case.sample {
            Sample::Keep => *except = "100%".to_owned(),
            Sample::Drop => *except = "0%".to_owned(),
            Sample::Real => {}
        }
    }
    let payload = [envelope::header(incoming.kind, &incoming.intake_meta), incoming.body.concat()].concat();
    let frame =
        Frame { items: incoming.items, raw_len: payload.len() as u32, payload: payload.into(), ..Frame::default() };
    let is_unwanted = |routing: &Routing| {
        let router =
            Router::new(&DestinationId::new(kind, name), routing, &file_lines::labels(config), incoming.signal);
        let parts =
            router.ok().flatten().map(|it| it.split(std::slice::from_ref(&frame), &mut LineAssembler::new(0, 0)));
        parts.is_some_and(|parts| parts.contains_key(&Target::Unwanted))
    };
    let only_where = Routing { hold_back: Default::default(), ..routing.clone() };
    [(WHERE, only_where), (HOLD_BACK, routing)]
        .into_iter()
        .find(|(_, routing)| is_unwanted(routing))
        .map(|(key, _)| key)
}
