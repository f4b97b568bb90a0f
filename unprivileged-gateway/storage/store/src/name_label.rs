//! Adds the verified name of another gateway to its records, as `receive.edge.name_label` asks.
//!
//! Invariant: whatever the sender has put under that label is replaced, so a route or a tenant can rely on it.

use crate::enrich::profiles::split_name;
use crate::frame_codec::{self, DecodedFrame};
use crate::process::GROWTH_BYTES_MAX;
use bytes::Bytes;
use logs::file::Pairs;
use logs::record::stored;
use model::envelope::{FrameKind, QUERY};
use model::signal::Signal;
use process::Name;
use process::{Action, Stage, StagePipeline, StageSignal};
use wal::Codec;

pub struct NameLabel {
    label: String,
    /// The label as conditions know it, with all of its spellings.
    spellings: Name,
    name: String,
    /// It sets the label in requests of every signal.
    pipeline: StagePipeline,
}

/// A frame cannot be labelled, so it must not be accepted.
#[derive(Debug, thiserror::Error)]
#[error("cannot add the label of `receive.edge.name_label`: {0}")]
pub struct NotLabelled(String);

fn failed(error: impl ToString) -> NotLabelled {
    NotLabelled(error.to_string())
}

impl NameLabel {
    pub fn new(label: &str, name: &str) -> Result<NameLabel, NotLabelled> {
        let stages = [StageSignal::Logs, StageSignal::Traces, StageSignal::Metrics].map(|signal| {
            let set = Action::Set(vec![(label.to_owned(), name.to_owned())]);
            Stage::new(format!("name_label.{}", signal.signal()), signal, set)
        });
        let pipeline = StagePipeline::new(&stages);
        let pipeline = pipeline.map_err(|errors| failed(errors.first().map_or("", |error| &error.finding.why)))?;

        Ok(NameLabel {
            label: label.to_owned(),
            spellings: Name::attribute(label, Signal::Logs),
            name: name.to_owned(),
            pipeline,
        })
    }

    /// Returns the uncompressed payload with the label. `budget` is the size of the memory budget.
    pub fn add_to_stored(&self, codec: Codec, raw_len: u32, stored: &Bytes, budget: u64) -> Result<Bytes, NotLabelled> {
        if u64::from(raw_len) > budget / 2 {
            return Err(failed(format!("the frame has {raw_len} bytes, more than half of the core's memory.budget")));
        }
        self.add_to(&frame_codec::payload(codec, raw_len, stored).map_err(failed)?)
    }

    fn add_to(&self, payload: &Bytes) -> Result<Bytes, NotLabelled> {
        let mut frame = frame_codec::decode(payload).map_err(failed)?;
        match frame.kind {
            FrameKind::OtlpLogs => self.add_to_otlp(&mut frame, StageSignal::Logs)?,
            FrameKind::OtlpTraces => self.add_to_otlp(&mut frame, StageSignal::Traces)?,
            FrameKind::OtlpMetrics => self.add_to_otlp(&mut frame, StageSignal::Metrics)?,
            FrameKind::Series => {
                let output = self.pipeline.series(&frame.raw, &frame.intake_meta, max_bytes(&frame)).map_err(failed)?;
                frame.raw = output.body.map_or(frame.raw, Bytes::from);
            }
            FrameKind::LogChunk | FrameKind::LogRecords => self.add_to_lines(&mut frame)?,
            FrameKind::Pprof => self.set_in(&mut frame.intake_meta.enrichment),
            FrameKind::PyroscopeIngest => {
                for (_, query) in frame.intake_meta.enrichment.iter_mut().filter(|(key, _)| key == QUERY) {
                    *query = self.labelled_query(query);
                }
            }
            FrameKind::Quarantined | FrameKind::Derived => {}
        }
        Ok(frame.encode())
    }

    /// Besides the spellings that conditions know, a backend would turn some other keys into the label.
    fn is_label(&self, key: &str) -> bool {
        self.spellings.finds(key.as_bytes()) || !key.is_ascii() && model::metric_names::label(key) == self.label
    }

    /// Puts the label first, because pairs that exceed the limits of a frame are omitted from the end.
    fn set_in(&self, pairs: &mut Pairs) {
        pairs.retain(|(name, _)| !self.is_label(name));
        pairs.insert(0, (self.label.clone(), self.name.clone()));
    }

    fn add_to_otlp(&self, frame: &mut DecodedFrame, signal: StageSignal) -> Result<(), NotLabelled> {
        let output = self.pipeline.otlp(signal, &frame.raw, &frame.intake_meta, max_bytes(frame)).map_err(failed)?;
        if let Some(body) = output.body {
            frame.raw = body.into();
        }

        let intake_meta = &mut frame.intake_meta;
        if let Some(resources) = output.resources {
            intake_meta.resources = resources;
        }
        intake_meta.enrichment.retain(|(name, _)| !self.is_label(name));
        intake_meta.labels.retain(|(attribute, label)| !self.is_label(attribute) && !self.is_label(label));
        intake_meta.promoted.retain(|name| !self.is_label(name));
        intake_meta.promoted.insert(0, self.label.clone());
        Ok(())
    }

    fn add_to_lines(&self, frame: &mut DecodedFrame) -> Result<(), NotLabelled> {
        // A chunk without a file is an idle marker.
        if frame.kind == FrameKind::LogRecords || frame.intake_meta.file.is_some() {
            self.set_in(&mut frame.intake_meta.file.get_or_insert_default().labels);
        }
        if frame.kind == FrameKind::LogChunk {
            return Ok(());
        }

        stored::check(&frame.raw).map_err(failed)?;
        let mut records = Vec::with_capacity(frame.raw.len());
        for mut record in stored::records(&frame.raw) {
            for fields in [&mut record.labels, &mut record.metadata] {
                let claimed = fields.iter().filter(|(key, _)| self.is_label(key)).map(|(key, _)| key.to_owned());
                for key in claimed.collect::<Vec<_>>() {
                    fields.remove(key.as_bytes());
                }
            }
            stored::write(&mut records, &record);
        }
        frame.raw = records.into();
        Ok(())
    }

    /// Sets the label in the parameter `name` of a push to `/ingest`, which has the form `app{a=b,c=d}`.
    fn labelled_query(&self, query: &str) -> String {
        let mut labelled = form_urlencoded::Serializer::new(String::new());
        for (parameter, mut value) in form_urlencoded::parse(query.as_bytes()) {
            if parameter == "name" {
                let (application, mut labels) = split_name(&value);
                labels.retain(|(label, _)| !self.is_label(label));
                labels.push((&self.label, &self.name));

                let labels: Vec<String> = labels.iter().map(|(label, value)| format!("{label}={value}")).collect();
                value = format!("{application}{{{}}}", labels.join(",")).into();
            }
            labelled.append_pair(&parameter, &value);
        }
        labelled.finish()
    }
}

fn max_bytes(frame: &DecodedFrame) -> usize {
    frame.raw.len() + GROWTH_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::enrich::profiles::labels_of_query;
    use logs::record::Record;
    use model::envelope::IntakeMetadata;

    fn pairs(pairs: &[(&str, &str)]) -> Pairs {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn labelled(kind: FrameKind, enrichment: &[(&str, &str)], raw: Vec<u8>) -> DecodedFrame {
        let intake_meta = IntakeMetadata { enrichment: pairs(enrichment), ..IntakeMetadata::default() };
        let payload = DecodedFrame { kind, intake_meta, raw: raw.into() }.encode();
        frame_codec::decode(&NameLabel::new("box_id", "north").unwrap().add_to(&payload).unwrap()).unwrap()
    }

    #[test]
    fn a_name_that_the_sender_claims_is_replaced() {
        let profile = labelled(FrameKind::Pprof, &[("a", "b"), ("box.id", "south")], Vec::new());
        assert_eq!(profile.intake_meta.enrichment, pairs(&[("box_id", "north"), ("a", "b")]));

        let push =
            labelled(FrameKind::PyroscopeIngest, &[(QUERY, "from=1&name=app%7Bbox.id%3Dsouth,a=b%7D")], Vec::new());
        let query = &push.intake_meta.enrichment[0].1;
        assert_eq!(labels_of_query(query), pairs(&[("a", "b"), ("box_id", "north"), ("service_name", "app")]));
        assert!(query.starts_with("from=1&"), "{query}");

        let (mut record, mut raw) = (Record::default(), Vec::new());
        record.labels.set(b"box_id", b"south");
        record.labels.set(b"a", b"b");
        record.metadata.set(b"box-id", b"south");
        stored::write(&mut raw, &record);
        let lines = labelled(FrameKind::LogRecords, &[], raw);
        let record = stored::records(&lines.raw).next().unwrap();
        assert!(record.labels.iter().eq([("a", "b")]) && record.metadata.is_empty());
        assert_eq!(lines.intake_meta.file.clone().unwrap().labels, pairs(&[("box_id", "north")]));
    }
}
