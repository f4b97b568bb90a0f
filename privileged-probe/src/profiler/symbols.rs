//! Caches the names that the BPF program has sent for kernel functions and language runtime frames.
//!
//! Two generations bound the memory. When the current one is full it replaces the previous one, and the program resends
//! the names that are still in use.

use ebpf_abi::{Language, SymbolRecord, UserFrame};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

const GENERATION_BYTES: usize = 4 << 20;
/// The estimated size of a hash table entry, including unused capacity.
const ENTRY_BYTES: usize = 96;

#[derive(Clone, Debug)]
pub(super) struct Symbol {
    pub(super) name: Arc<str>,
    pub(super) file: Arc<str>,
    pub(super) line: u32,
}

#[derive(Debug, Default)]
pub(super) struct Symbols {
    current: HashMap<u64, Symbol>,
    previous: HashMap<u64, Symbol>,
    /// The interned strings of `current`.
    texts: HashSet<Arc<str>>,
    bytes: usize,
    pub(super) generation: u64,
}

impl Symbols {
    pub(super) fn add(&mut self, record: &SymbolRecord) {
        let Some(name) = display_name(record) else { return };
        if self.bytes >= GENERATION_BYTES {
            *self = Symbols {
                previous: std::mem::take(&mut self.current),
                generation: self.generation + 1,
                ..Symbols::default()
            };
        }
        let symbol = Symbol { name: self.intern(&name), file: self.intern(&record.file), line: record.line };
        if self.current.insert(record.frame, symbol).is_none() {
            self.bytes += ENTRY_BYTES;
        }
    }

    pub(super) fn get(&self, frame: u64) -> Option<Symbol> {
        self.current.get(&frame).or_else(|| self.previous.get(&frame)).cloned()
    }

    fn intern(&mut self, text: &str) -> Arc<str> {
        self.texts.get(text).cloned().unwrap_or_else(|| {
            let text: Arc<str> = text.into();
            self.bytes += ENTRY_BYTES + text.len();
            self.texts.insert(text.clone());
            text
        })
    }
}

/// Formats a name as the language's own stack traces do.
fn display_name(SymbolRecord { frame, name, class, .. }: &SymbolRecord) -> Option<String> {
    Some(match UserFrame::from(*frame).language {
        // The format is "name [module]". Without a name the kernel prints the address, which must not be exported.
        None => name.split(' ').next().filter(|name| !name.is_empty() && !name.starts_with("0x"))?.to_owned(),
        Some(Language::Java) if !class.is_empty() => {
            // Names of hidden classes end in an address or a number, which would differ after every restart.
            let end = class.find("$$Lambda").map(|at| at + "$$Lambda".len()).or_else(|| class.find("+0x"));
            format!("{}.{name}", class[..end.unwrap_or(class.len())].replace('/', "."))
        }
        Some(Language::JavaScript) if name.is_empty() => "(anonymous)".to_owned(),
        Some(Language::Php) if name.is_empty() => "{main}".to_owned(),
        Some(Language::Php) if !class.is_empty() => format!("{class}::{name}"),
        Some(_) => name.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(frame: u64, class: &str, name: &str) -> SymbolRecord {
        SymbolRecord { frame, class: class.into(), name: name.into(), ..SymbolRecord::default() }
    }

    #[test]
    fn names_carry_no_addresses() {
        assert_eq!(display_name(&record(u64::MAX, "", "0xffffffff81000000")), None);
        assert_eq!(display_name(&record(u64::MAX, "", "ext4_sync [ext4]")).unwrap(), "ext4_sync");
        assert_eq!(display_name(&record(2 << 60, "a/B$$Lambda$17+0x0000000800c0", "run")).unwrap(), "a.B$$Lambda.run");
    }

    #[test]
    fn a_name_outlives_one_change_of_generation_and_not_two() {
        let mut symbols = Symbols::default();
        let mut frames = 0..;
        for (generation, is_kept) in [(1, true), (2, false)] {
            while symbols.generation < generation {
                symbols.add(&record(frames.next().unwrap(), "", "f"));
            }
            assert_eq!(symbols.get(0).is_some(), is_kept);
        }
    }
}
