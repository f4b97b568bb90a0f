//! Chooses the parser for a log file, and combines it with the stages.
//!
//! A pod's annotation comes first, then the `parse` of the source, then `logs.parse`. An annotation is written by the
//! pod's team, so its size and the memory of its expressions are limited. An invalid one is logged and ignored.

use super::Stages;
use super::{ParserError, StagesError};
use crate::reader::file_lines;
use config::{Config, Parse};
use logs::chunk::FileLabels;
use logs::file::{LogFileInfo, PodLogPath};
use logs::parse::{Format, Parser, Settings};
use model::file_roots::{DOCKER, PODS, source_name};
use model::metric_names::label;
use model::pattern::Budget;
use model::pod_metadata::has_unknown_pod;
use model::signal::Signal;
use parking_lot::Mutex;
use pods::PodIndex;
use process::lines::{FileRules, FileSource};
use process::route::Route;
use process::{FrameFields, Pairs, StagePipeline, StageSignal};
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The annotation that chooses the parser for a pod. With `.CONTAINER` appended it applies to one container.
pub const ANNOTATION: &str = "bulkhead/parse";
/// The maximum number of different annotations that stay compiled.
const ANNOTATIONS_MAX: usize = 256;
/// The maximum size of the compiled expressions of one annotation.
const ANNOTATION_REGEX_BYTES: usize = 400 << 10;

/// A parser, or `None` for `off`.
type Chosen = Option<Arc<Parser>>;

/// What a pod says about the parser of a file.
#[derive(Clone)]
enum Annotation {
    Absent,
    Invalid,
    Valid(Chosen),
}

impl Annotation {
    /// Logs a warning if the text is invalid.
    fn compile(text: &str, file: &PodLogPath, pipeline: &StagePipeline) -> Annotation {
        let mut budget = Budget::of(ANNOTATION_REGEX_BYTES);
        let parser = Parse::read(text)
            .and_then(|parse| compile(ANNOTATION, &parse, pipeline, &mut budget).map_err(|error| error.to_string()));
        match parser {
            Ok(parser) => Annotation::Valid(parser),
            Err(why) => {
                let PodLogPath { namespace, pod, .. } = file;
                tracing::warn!(namespace, pod, why, "ignoring the invalid annotation {ANNOTATION}; correct it");
                Annotation::Invalid
            }
        }
    }
}

#[derive(Default)]
pub(super) struct FileParsers {
    /// The parsers by the path of their setting.
    configured: BTreeMap<String, Chosen>,
    /// The compiled annotations by the hash of their text.
    annotated: Mutex<HashMap<u128, Annotation>>,
    /// The parser of Docker's files without `parse`. It only removes the wrapping, which readers of the WAL do not.
    unwrapping: Chosen,
    /// The parser of all other files if a `send.edge` selects single lines or has `fresh_first`. It changes nothing,
    /// but has the lines stored as records, because the bytes of a file can only be forwarded whole and in order.
    splitting: Chosen,
    /// All built-in labels, because stages can match every label, whichever of them a stream carries.
    labels: FileLabels,
    stream_labels: Arc<FileLabels>,
    pods: PodIndex,
    /// Whether new lines get the labels of their pods.
    knows_pods: bool,
}

/// The parser of one file and the labels that stages can match, at one time.
pub struct FileContext<'a> {
    pipeline: &'a StagePipeline,
    source_name: Cow<'static, str>,
    is_pods: bool,
    has_unknown_pod: bool,
    /// Whether the file is that of a pod whose labels are not known now.
    is_pod_gone: bool,
    known: Pairs,
    pub(super) parser: Chosen,
    is_annotated: bool,
    /// Whether the pod has an annotation that cannot be used.
    pub has_invalid_annotation: bool,
}

impl FileParsers {
    pub(super) fn new(config: &Config, pipeline: &StagePipeline, pods: &PodIndex) -> Result<FileParsers, StagesError> {
        let mut configured = BTreeMap::new();
        let mut budget = Budget::default();
        for (path, parse) in config.logs.iter().flat_map(|logs| logs.parsers()) {
            let parser = compile(&path, parse, pipeline, &mut budget)
                .map_err(|error| StagesError::Parser { path: path.clone(), error })?;
            configured.insert(path, parser);
        }

        let stream_labels = file_lines::labels(config);
        let labels = stream_labels.for_conditions();
        let settings = Settings { format: Format::None, unwrap: true, ..Settings::default() };
        let unwrapping = Parser::new("logs.docker", &settings, &[], &mut budget).ok().map(Arc::new);

        let edges = config.send.all().filter(|(_, to)| to.is_gateway());
        let mut routes = edges.filter_map(|(_, to)| Route::new(&to.routing().route()?, Signal::Logs).ok());
        let is_reordered = config.send.gateways().any(|(_, edge)| edge.common.fresh_first.is_some());
        let needs_records = is_reordered || routes.any(|route| route.reads_lines());
        let splitting = if needs_records {
            Parser::new("send.edge", &Settings { unwrap: false, ..settings }, &[], &mut budget).ok().map(Arc::new)
        } else {
            None
        };

        let pods = pods.clone();
        let knows_pods = config.kubernetes.is_some();
        let annotated = Mutex::default();
        Ok(FileParsers { configured, annotated, unwrapping, splitting, labels, stream_labels, pods, knows_pods })
    }

    fn of_source(&self, root: &str) -> Chosen {
        let path = match root {
            PODS => "logs.pods.parse".to_owned(),
            DOCKER => "logs.docker.parse".to_owned(),
            _ => format!("logs.files.{root}.parse"),
        };
        // A source with `parse: off` has an entry without a parser, so `logs.parse` does not apply to it.
        let chosen = self.configured.get(&path).or_else(|| self.configured.get("logs.parse")).cloned().flatten();
        if chosen.is_none() && root == DOCKER { self.unwrapping.clone() } else { chosen }
    }

    fn annotation_of(&self, source: &LogFileInfo, pipeline: &StagePipeline) -> Annotation {
        let Some(path) = &source.pod else { return Annotation::Absent };
        let Some(pod) = self.pods.by_uid(&path.uid) else { return Annotation::Absent };
        let annotations = &pod.meta.annotations;
        let of_container = annotations.get(&*format!("{ANNOTATION}.{}", path.container));
        let Some(text) = of_container.or(annotations.get(ANNOTATION)) else { return Annotation::Absent };

        let key = xxhash_rust::xxh3::xxh3_128(text.as_bytes());
        let mut annotated = self.annotated.lock();
        if annotated.len() >= ANNOTATIONS_MAX && !annotated.contains_key(&key) {
            annotated.clear();
        }
        annotated.entry(key).or_insert_with(|| Annotation::compile(text, path, pipeline)).clone()
    }

    /// Returns the fields that stages can match in a file's lines: labels, metadata and the pod's labels. The flag is
    /// set if the pod is not found.
    fn known(&self, source: &LogFileInfo) -> (Pairs, bool) {
        let (mut known, metadata) = self.labels.of(source, None);
        known.extend(metadata);
        let Some(pod) = source.pod.as_ref().and_then(|pod| self.pods.by_uid(&pod.uid)) else {
            return (known, source.pod.is_some() && self.knows_pods);
        };
        let own = pod.meta.labels.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let new: Vec<_> = own.filter(|(name, _)| !known.iter().any(|(held, _)| held == name)).collect();
        known.extend(new);
        (known, false)
    }
}

fn compile(name: &str, parse: &Parse, pipeline: &StagePipeline, budget: &mut Budget) -> Result<Chosen, ParserError> {
    let Some(settings) = parse.of_source() else { return Ok(None) };
    if settings.source.is_some() {
        return Err(ParserError::SourceOutsideStage);
    }
    match Parser::new(name, &settings, pipeline.matched_fields(), budget) {
        Ok(parser) => Ok(Some(Arc::new(parser))),
        Err(errors) => Err(ParserError::Settings(errors)),
    }
}

impl Stages {
    /// Applies the rules of `logs.pods` to a container's file. Returns the labels to store with its lines, or the name
    /// of the rules if they drop it. `source` is only called if there are rules.
    /// Without rules the result is `None`.
    pub fn relabel_file(&self, file: &PodLogPath, source: impl FnOnce() -> LogFileInfo) -> Option<Result<Pairs, &str>> {
        let rules = self.pod_log_rules.as_ref()?;
        let source = source();
        let (before, _) = self.files.stream_labels.of(&source, None);
        let before: Pairs = before.into_iter().map(|(name, value)| (label(&name), value)).collect();
        let Some(mut after) = rules.of_file(before.clone(), file) else { return Some(Err(&rules.name)) };

        // An empty value removes a built-in label.
        let removed = before.into_iter().filter(|(name, _)| after.iter().all(|(kept, _)| kept != name));
        let removed: Pairs = removed.map(|(name, _)| (name, String::new())).collect();
        after.extend(removed);
        Some(Ok(after))
    }

    pub fn for_file(&self, source: &LogFileInfo) -> FileContext<'_> {
        let annotation = self.files.annotation_of(source, &self.pipeline);
        let is_annotated = matches!(annotation, Annotation::Valid(_));
        let has_invalid_annotation = matches!(annotation, Annotation::Invalid);
        let parser = match annotation {
            Annotation::Valid(parser) => parser,
            Annotation::Absent | Annotation::Invalid => self.files.of_source(&source.root),
        };
        let parser = parser.or_else(|| self.files.splitting.clone());
        let pipeline = &self.pipeline;
        let is_pods = source.is_pods();
        let mut context = FileContext {
            pipeline,
            source_name: source_name(&source.root),
            is_pods,
            has_unknown_pod: has_unknown_pod(&source.enrichment),
            is_pod_gone: false,
            known: Pairs::new(),
            parser,
            is_annotated,
            has_invalid_annotation,
        };
        if context.has_rules() {
            (context.known, context.is_pod_gone) = self.files.known(source);
        }
        context
    }
}

impl FileContext<'_> {
    /// Whether the file's records are assembled on receipt. Otherwise its bytes are stored as they are.
    pub fn has_rules(&self) -> bool {
        self.parser.is_some() || self.pipeline.is_for(StageSignal::Logs)
    }

    /// Returns the rules of another pipeline, for stored lines. Only those of a file have passed its parser.
    pub(crate) fn rules_for_stored<'r>(
        &'r self,
        pipeline: &'r StagePipeline,
        mut frame: FrameFields<'r>,
        is_file: bool,
    ) -> FileRules<'r> {
        let parser = self.parser.as_deref().filter(|_| is_file);
        frame.has_unknown_pod |= self.is_pod_gone;
        pipeline.for_file(FileSource { frame, has_fields: true, known: &self.known, parser, ..FileSource::default() })
    }

    pub fn rules(&self) -> FileRules<'_> {
        let FileContext { is_pods, is_annotated, has_unknown_pod, .. } = *self;
        let frame = FrameFields { source: &self.source_name, has_unknown_pod, ..FrameFields::default() };
        self.pipeline.for_file(FileSource {
            frame,
            has_fields: false,
            is_pods,
            known: &self.known,
            parser: self.parser.as_deref(),
            is_annotated,
        })
    }
}
