//! Attributes the records that rules have dropped to their pods, files and targets.
//!
//! The stages count their drops for a whole frame. If that has several senders, the drops of each are the difference
//! between its records before and after. They stay unattributed if a stage has also renamed a sender.

use crate::incoming::IncomingFrame;
use crate::usage::{for_each_sender, is_first_hand};
use std::collections::HashMap;
use std::sync::Arc;
use telemetry::senders::{Sender, Senders};

/// `received` is the frame before the rules in `dropped`, and `kept` is what they have left of it.
pub(crate) fn count_drops(
    received: &IncomingFrame,
    kept: Option<&IncomingFrame>,
    dropped: &[(Arc<str>, u32)],
    senders: &Senders,
) {
    if dropped.is_empty() || !is_first_hand(received) {
        return;
    }
    let add = |sender: &OwnedSender, rule: &Arc<str>, records: u64| {
        let [source, namespace, pod, service, place] = sender;
        let sender = Sender { source, namespace, pod, service, place };
        senders.add_dropped(received.signal, sender, rule, records, received.intake_meta.received_at / 1_000_000);
    };

    let before = records_by_sender(received);
    if before.len() == 1 {
        for (sender, (rule, records)) in before.keys().cycle().zip(dropped) {
            add(sender, rule, (*records).into());
        }
        return;
    }

    let after = kept.map(records_by_sender).unwrap_or_default();
    if after.keys().any(|sender| !before.contains_key(sender)) {
        return;
    }
    let rules = Arc::from(Vec::from_iter(dropped.iter().map(|(rule, _)| &**rule)).join(" or "));
    for (sender, records) in &before {
        add(sender, &rules, records.saturating_sub(after.get(sender).copied().unwrap_or(0)));
    }
}

type OwnedSender = [String; 5];

fn records_by_sender(frame: &IncomingFrame) -> HashMap<OwnedSender, u64> {
    let mut records = HashMap::<OwnedSender, u64>::new();
    for_each_sender(frame, &mut |Sender { source, namespace, pod, service, place }, _, amount| {
        *records.entry([source, namespace, pod, service, place].map(str::to_owned)).or_default() += amount.records;
    });
    records
}
