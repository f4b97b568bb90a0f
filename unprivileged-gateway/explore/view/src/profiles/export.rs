//! Exports a merged profile as folded stacks or pprof.

use super::MergedProfile;
use super::tree::Step;
use pprof::{Limits, Location, Stack, Tables};
use std::collections::HashMap;

const BYTES_MAX: usize = 64 << 20;

#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error("no samples match; widen the time range or omit the service")]
    Empty,
    #[error("the profile exceeds 64 MiB; narrow the time range or select a service")]
    TooLarge,
    #[error("the profile cannot be encoded: {0}")]
    Encoding(String),
}

impl MergedProfile {
    /// Returns lines of the form `root;caller;leaf COUNT`, which Speedscope and flamegraph.pl read.
    pub fn folded(&self) -> Result<Vec<u8>, ExportError> {
        let text = |number: u32| {
            self.tree.texts()[number as usize].replace(|c: char| c == ';' || model::visible::is_hidden(c), ",")
        };
        let frame = |step: &Step| match step.line {
            0 => text(step.name),
            line => format!("{} ({}:{line})", text(step.name), text(step.file)),
        };
        let mut out = Vec::new();
        for (steps, count) in self.tree.stacks() {
            out.extend(format!("{} {count}\n", steps.iter().rev().map(frame).collect::<Vec<_>>().join(";")).bytes());
            if out.len() > BYTES_MAX {
                return Err(ExportError::TooLarge);
            }
        }
        if out.is_empty() { Err(ExportError::Empty) } else { Ok(out) }
    }

    /// Returns the profile as gzipped pprof.
    pub fn pprof(&self) -> Result<Vec<u8>, ExportError> {
        let mut locations = Vec::new();
        let mut numbers = HashMap::new();
        let mut stacks = Vec::new();
        let mut bytes = 0;
        for (steps, count) in self.tree.stacks() {
            bytes += steps.len() * size_of::<u32>();
            if bytes > BYTES_MAX {
                return Err(ExportError::TooLarge);
            }
            let number = |step: Step| {
                *numbers.entry(step).or_insert_with(|| {
                    locations.push(Location {
                        address: 0,
                        mapping: 0,
                        function: step.name,
                        file: step.file,
                        line: step.line,
                        kind: step.kind,
                    });
                    locations.len() as u32 - 1
                })
            };
            stacks.push((steps.into_iter().map(number).collect::<Vec<_>>(), count));
        }
        if stacks.is_empty() {
            return Err(ExportError::Empty);
        }
        let strings: Vec<&str> = self.tree.texts().iter().map(String::as_str).collect();
        let stacks = stacks.iter().map(|(locations, count)| Stack { pid: 0, count: *count, end: 0, locations });
        let tables = Tables { strings: &strings, mappings: &[], locations: &locations };
        match pprof::build(&self.header, tables, stacks, Limits { samples: usize::MAX, bytes: BYTES_MAX }).as_deref() {
            Ok([whole]) => store::profiles::gzip(&whole.pprof).map_err(|e| ExportError::Encoding(e.to_string())),
            Ok(_) => Err(ExportError::TooLarge),
            Err(e) => Err(ExportError::Encoding(e.to_string())),
        }
    }
}
