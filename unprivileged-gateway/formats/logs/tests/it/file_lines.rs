//! Checks the entries that the Loki encoder writes for the lines of files.

use crate::push::open;
use logs::file::LogFileInfo;
use logs::loki::{Encoder, Limits, Options, Packing};
use logs::record::{Line, Record};
use model::envelope::FileRef;
use std::sync::Arc;

#[test]
fn only_lines_that_loki_would_find_equal_get_another_time() {
    let limits = Limits { line_bytes: 12, ..Limits::default() };
    let mut encoder = Encoder::new(Options { limits, ..Options::default() });

    // The two long lines are equal once they are truncated.
    let texts = ["one", "two", "one", "long line number 1", "long line number 2", "other long line"];
    for path in ["/a.log", "/b.log"] {
        let file = FileRef { root: "system".into(), path: path.into(), ..FileRef::default() };
        let source = Arc::new(LogFileInfo::new(&file, &[]));
        for text in texts {
            let record = Record { at: 7, text: text.as_bytes().into(), ..Record::default() };
            encoder.add_line(&Line { source: source.clone(), record });
        }
    }

    let streams = open(&encoder.finish(&Packing::default())[0]).streams;
    assert_eq!(streams.len(), 2);
    for stream in streams {
        let times: Vec<i32> = stream.entries.into_iter().filter_map(|entry| Some(entry.timestamp?.nanos)).collect();
        assert_eq!(times, [7, 7, 8, 7, 8, 7], "{}", stream.labels);
    }
}
