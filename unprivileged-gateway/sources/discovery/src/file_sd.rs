//! Discovers targets from files in the format of Prometheus' `file_sd_configs`.
//!
//! Files are polled every [`POLL_INTERVAL`], which also works on network file systems. A file that does not exist has
//! no targets. If one cannot be read, its previous targets are kept. Both are reported.

use crate::job_template::JobTemplate;
use crate::target_groups::{self, Syntax};
use crate::{JobRegistry, Jobs, MissingReport};
use config::FileSdJob;
use config::FileVersion;
use metrics::relabel::RuleError;
use model::labels::Labels;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

pub const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum size of a file. Ten thousand targets need about 1 MiB.
const FILE_BYTES_MAX: u64 = 32 << 20;
/// The maximum number of files that one pattern may match.
const FILES_MAX: usize = 100_000;

/// The provider of the jobs below `scrape.files`.
pub struct FileSdProvider(Vec<PolledJob>);

struct PolledJob {
    template: JobTemplate,
    files: TargetFiles,
}

/// The files that match some paths, with their last content.
pub(super) struct TargetFiles {
    paths: Vec<PathBuf>,
    target_files: BTreeMap<PathBuf, TargetFile>,
}

#[derive(Default)]
struct TargetFile {
    version: Option<FileVersion>,
    /// The targets of the last valid content.
    found: Vec<Labels>,
    problem: Option<String>,
}

impl FileSdProvider {
    /// Fails if a relabelling rule is invalid.
    pub fn new(jobs: &BTreeMap<String, FileSdJob>) -> Result<FileSdProvider, RuleError> {
        let polled = |(name, job): (&String, &FileSdJob)| {
            let template = JobTemplate::new("files", name, &job.requested)?;
            Ok(PolledJob { template, files: TargetFiles::new(job.paths.clone()) })
        };
        jobs.iter().map(polled).collect::<Result<_, _>>().map(FileSdProvider)
    }

    /// Publishes the jobs, and again whenever a file has changed.
    pub async fn run(mut self, registry: JobRegistry, missing: MissingReport, stop: CancellationToken) {
        let mut before = Jobs::new();
        loop {
            // Reading may block on an unresponsive disk.
            let polled = tokio::task::spawn_blocking(move || {
                let jobs = self.poll();
                (self, jobs)
            });
            let Ok((files, jobs)) = polled.await else {
                tracing::error!("reading target files panicked; keeping the previous targets without further updates");
                return;
            };
            self = files;
            let same = |(id, job): (&_, &_)| before.get(id).is_some_and(|old| std::sync::Arc::ptr_eq(old, job));
            if before.len() != jobs.len() || !jobs.iter().all(same) {
                registry.replace_jobs("files", jobs.clone());
                before = jobs;
            }
            missing.set(self.0.iter().flat_map(PolledJob::paths_without_targets));
            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep(POLL_INTERVAL) => {}
            }
        }
    }

    fn poll(&mut self) -> Jobs {
        self.0.iter_mut().map(|polled| (polled.template.id(), polled.poll())).collect()
    }
}

impl PolledJob {
    fn poll(&mut self) -> std::sync::Arc<crate::Job> {
        let (found, problem) = self.files.poll();
        self.template.build_job(found, problem)
    }

    /// A path is named by its number, because it may differ between the members of a cluster.
    fn paths_without_targets(&self) -> Vec<String> {
        let TargetFiles { paths, target_files } = &self.files;
        let has_targets = |path: &Path| {
            let is_named = matcher(path);
            target_files.iter().any(|(name, it)| is_named(name) && !it.found.is_empty())
        };
        let empty = (1..).zip(paths).filter(|(_, path)| !has_targets(path));
        empty.filter_map(|(number, _)| self.template.shared_list(&format!("path {number}"))).collect()
    }
}

impl TargetFiles {
    pub(super) fn new(paths: Vec<PathBuf>) -> TargetFiles {
        TargetFiles { paths, target_files: BTreeMap::new() }
    }

    /// Reads the files that have changed. Returns the targets of all files, and the errors of the unreadable ones.
    pub(super) fn poll(&mut self) -> (Vec<Labels>, Option<String>) {
        let mut problems = Vec::new();
        let mut named = BTreeSet::new();
        let mut unlisted = Vec::new();
        for path in &self.paths {
            match matching(path) {
                Ok(paths) => named.extend(paths),
                Err(error) => {
                    // The files of a directory that cannot be read may still exist.
                    if error.kind() != ErrorKind::NotFound {
                        unlisted.push(path);
                    }
                    problems.push(error.to_string());
                }
            }
        }
        let unlisted: Vec<_> = unlisted.iter().map(|path| matcher(path)).collect();
        self.target_files.retain(|file, _| named.contains(file) || unlisted.iter().any(|is_named| is_named(file)));
        for path in named {
            self.target_files.entry(path.clone()).or_default().poll(&path);
        }
        let found = self.target_files.values().flat_map(|target_file| &target_file.found).cloned().collect();
        problems.extend(self.target_files.values().filter_map(|target_file| target_file.problem.clone()));
        (found, crate::job::joined(problems))
    }
}

impl TargetFile {
    fn poll(&mut self, path: &Path) {
        let version = FileVersion::of(path);
        if version.is_some() && version == self.version {
            return;
        }
        self.version = version;
        match read(path) {
            Ok(found) => {
                self.found = found;
                self.problem = None;
            }
            Err(error) => {
                // After an error of the disk, the same version may be readable at the next poll.
                if error.raw_os_error().is_some() {
                    self.version = None;
                }
                let text = if error.kind() == ErrorKind::NotFound {
                    self.found.clear();
                    format!("{} does not exist, so it has no targets", path.display())
                } else {
                    format!("{}: {error}; keeping its previous targets", path.display())
                };
                if self.problem.as_ref() != Some(&text) {
                    tracing::warn!("{text}");
                }
                self.problem = Some(text);
            }
        }
    }
}

/// Returns the path itself, or all matching files if its last component has a `*`.
fn matching(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.file_name().is_some_and(|name| name.to_string_lossy().contains('*')) {
        return Ok(vec![path.to_owned()]);
    }
    let directory = path.parent().unwrap_or(Path::new("."));
    let files = config::slow_file::list(directory, FILES_MAX + 1, matcher(path));
    let files = files
        .map_err(|e| io::Error::new(e.kind(), format!("cannot read the directory {}: {e}", directory.display())))?;
    if files.len() > FILES_MAX {
        let why = format!("{} matches more than {FILES_MAX} files; merge them, or use more patterns", path.display());
        return Err(io::Error::other(why));
    }
    Ok(files)
}

/// Returns the test for the files that a path names. Its only wildcard is `*`.
pub(super) fn matcher(path: &Path) -> impl Fn(&Path) -> bool + use<> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let literals: Vec<String> = name.split('*').map(globset::escape).collect();
    let glob = globset::GlobBuilder::new(&literals.join("*")).backslash_escape(false).build();
    let glob = glob.map(|glob| glob.compile_matcher());
    let directory = path.parent().map(Path::to_owned);
    move |file| {
        let has_name = glob.as_ref().is_ok_and(|glob| glob.is_match(file.file_name().unwrap_or_default()));
        has_name && file.parent() == directory.as_deref()
    }
}

fn read(path: &Path) -> io::Result<Vec<Labels>> {
    let text = config::text_file::read(path, FILE_BYTES_MAX)?;
    let is_json = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
    let from = path.display().to_string();
    let syntax = if is_json { Syntax::Json } else { Syntax::Yaml };
    let listed = target_groups::read(&text, syntax, ("__meta_filepath", &from)).map_err(io::Error::other)?;
    if let Some(unknown) = listed.unknown_key {
        tracing::warn!("{from}: {unknown}; ignoring the key");
    }
    if listed.has_ignored_document {
        tracing::warn!("{from}: ignoring the targets after the first YAML document; remove the `---` between them");
    }
    Ok(listed.targets)
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{FakeEnvironment, Request, load};

    #[test]
    fn a_star_is_the_only_wildcard() {
        let is_named = matcher(Path::new("/t/*-[a]?-*.json"));
        let files = ["/t/x-[a]?-y.json", "/t/-[a]?-.json", "/t/x-ab-y.json", "/u/x-[a]?-y.json", "/t/u/x-[a]?-y.json"];
        assert_eq!(files.map(|file| is_named(Path::new(file))), [true, true, false, false, false]);
    }

    fn files(pattern: &Path) -> FileSdProvider {
        let directory = tempfile::tempdir().expect("failed to create a temporary directory");
        let config = directory.path().join("gateway.yaml");
        let text = format!(
            "storage: {{ path: /nowhere }}\nlocal_view: {{}}\n\
             scrape: {{ files: {{ fleet: {{ paths: [ '{}' ] }} }} }}\n",
            pattern.display()
        );
        std::fs::write(&config, text).expect("failed to write the file");
        let loaded = load(&Request { files: vec![config], ..Request::default() }, &FakeEnvironment::default());
        let loaded = loaded.unwrap_or_else(|e| panic!("{e}"));
        FileSdProvider::new(&loaded.config.scrape.expect("the `scrape` section exists").files)
            .expect("the rules are valid")
    }

    fn instances(job: &crate::Job) -> Vec<String> {
        job.targets
            .iter()
            .map(|target| format!("{}/{}", target.labels.get("job"), target.labels.get("instance")))
            .collect()
    }

    #[test]
    fn a_named_file_or_a_directory_that_is_deleted_has_no_targets_until_it_returns() {
        for pattern in ["t.json", "*.json"] {
            let directory = tempfile::tempdir().unwrap();
            let targets = directory.path().join("targets");
            let job = &mut files(&targets.join(pattern)).0[0];
            for _ in 0..2 {
                std::fs::create_dir(&targets).unwrap();
                std::fs::write(targets.join("t.json"), r#"[{ "targets": ["a:1"] }]"#).unwrap();
                let found = job.poll();
                assert_eq!((instances(&found), &found.problem), (vec!["fleet/a:1".to_owned()], &None), "{pattern}");
                assert!(job.paths_without_targets().is_empty());

                std::fs::remove_dir_all(&targets).unwrap();
                let deleted = job.poll();
                assert!(deleted.targets.is_empty() && deleted.problem.is_some(), "{pattern}: {deleted:?}");
                assert_eq!(job.paths_without_targets(), ["path 1 of files/fleet"]);
            }
        }
    }

    #[test]
    fn broken_file_is_reported_and_keeps_its_targets_and_deleted_file_has_none() {
        let directory = tempfile::tempdir().expect("failed to create a temporary directory");
        let write = |name: &str, text: &str| {
            std::fs::write(directory.path().join(name), text).expect("failed to write the file")
        };
        write("a.yaml", "- targets: [ 'a:1' ]\n  labels: { job: own, __meta_x: y }\n");
        write("b.json", r#"[{ "targets": ["b:1", "b:2"] }]"#);
        write("c.txt", "not ours");
        let mut files = files(&directory.path().join("*"));
        std::fs::remove_file(directory.path().join("c.txt")).expect("failed to remove the file");
        let job = files.0[0].poll();
        assert_eq!(instances(&job), ["own/a:1", "fleet/b:1", "fleet/b:2"]);
        assert_eq!(
            job.targets[0].discovered.labels().get("__meta_filepath"),
            directory.path().join("a.yaml").display().to_string()
        );
        assert!(std::sync::Arc::ptr_eq(&job, &files.0[0].poll()), "an unchanged job must be reused");

        write("b.json", r#"[{ "targets": ["b:1", "#);
        let broken = files.0[0].poll();
        assert_eq!(instances(&broken), instances(&job));
        assert!(
            broken.problem.as_deref().is_some_and(|why| why.contains("b.json") && why.contains("previous targets"))
        );
        std::fs::remove_file(directory.path().join("b.json")).expect("failed to remove the file");
        let deleted = files.0[0].poll();
        assert_eq!((instances(&deleted), &deleted.problem), (vec!["own/a:1".to_owned()], &None));
    }
}
