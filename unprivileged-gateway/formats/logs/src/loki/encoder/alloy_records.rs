//! Adds records to the encoder in Alloy's format; see [`alloy`].

use super::super::alloy_resource::{AlloyScope, StreamKey};
use super::super::distinct_times::LineHash;
use super::super::resource::{EncodedResource, labels_hash};
use super::super::{alloy, entry};
use super::{Encoder, Rejection, RequestContext, violation};

impl Encoder {
    /// Adds one OTLP log record as a line. If it violates a limit, the error has that limit, the labels and the line.
    pub(super) fn alloy_record(
        &mut self,
        context: &mut RequestContext,
        record: &[u8],
        encoded: &EncodedResource,
        scope: &[u8],
        prepared: Option<&AlloyScope<'_>>,
    ) -> Result<(), Rejection> {
        let received_at = context.intake_meta.received_at;
        // The fast path reuses the JSON and the labels that were `prepared` for the record's resource and scope.
        if let Some(prepared) = prepared
            && let Some(written) =
                prepared.write_line(&mut self.line, record, received_at, self.options.limits.line_bytes)
            && let Some(stream) = prepared.resource.stream(written.severity, &encoded.enriched, &self.options)
        {
            self.add_alloy_line(stream, written.timestamp);
            context.added.entries += 1;
            return Ok(());
        }

        // The general path renders everything for this record alone.
        let converted = alloy::encode(record, &encoded.enriched, scope, received_at, &self.options)
            .map_err(|error| (violation(Some(error), encoded), encoded.labels.clone(), Vec::new()))?;
        let (labels, violation) = converted.labels.finish(&self.options.limits);
        if let Some(violation) = violation {
            return Err((violation, labels.into(), converted.line));
        }

        self.line.clone_from(&converted.line);
        self.add_alloy_line(&(labels.as_str().into(), labels_hash(&labels)), converted.timestamp);
        context.added.entries += 1;
        context.added.cut += u32::from(converted.cut);
        Ok(())
    }

    /// Adds the line in the encoder's buffer to its stream.
    fn add_alloy_line(&mut self, (labels, hash): &StreamKey, timestamp: u64) {
        let index = self.stream(labels, *hash);
        let stream = &mut self.streams[index];
        let before = stream.entries.len();
        entry::line_entry(&mut stream.entries, &self.line, timestamp);
        self.bytes += stream.entries.len() - before;

        // Loki drops an entry that equals an earlier one, so `place` moves the time of such an entry.
        let at = self.times.place(&mut stream.entries[before..], *hash, LineHash::of(&self.line), timestamp);
        stream.added(at, self.line.len(), self.block_bytes, &mut self.snappy);
    }
}
