//! [`CampaignFile`]: a campaign's options, and the recorded run that they came from, if any.

use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use labrys_checker::violation::Violation;
use labrys_config::TestOptions;
use labrys_config::error::usage;
use labrys_config::run_directory::RunDirectory;
use labrys_import::Writer;
use labrys_reports::story::Story;

use crate::resolve::for_real_nodes;
use crate::runner::{Listener, Message, Original, Purpose, Recording, RunRequest, Until};
use labrys_recorded::runs::{RecordedRun, read_json, read_optional, read_verdict};

/// A campaign file. If it is in the directory of a simulated run, new simulated runs reuse that
/// run's paths and environment variables.
pub struct CampaignFile {
    /// The options. Paths that do not exist here are resolved against the original run's working
    /// directory.
    pub options: TestOptions,
    run: Option<RunDirectory>,
    recording: Option<Arc<Recording>>,
    is_system_elsewhere: bool,
}

impl CampaignFile {
    /// Reads a file, which may be a pipe, or lie below a link such as `latest` that is about to
    /// move.
    ///
    /// # Errors
    /// A usage error if the file or the run's recording is malformed.
    pub fn read(path: &Path, listener: Listener<'_>) -> Result<CampaignFile> {
        // A newer run is refused as that, and not for a key that is unknown here.
        let run = match path.canonicalize().ok().as_deref().and_then(Path::parent) {
            Some(parent) if RunDirectory::is_at(parent) => {
                Some(RunDirectory::open(parent).map_err(usage)?)
            }
            Some(_) | None => None,
        };
        let mut options = TestOptions::read(path)?;
        // The user's own campaign may be called `test.toml` too.
        let run = run.filter(|run| run.spec().exists() || run.has_verdict());
        if run.is_some() && !options.capabilities().has_virtual_time {
            // Some runs on real nodes have recorded the simulator's options, without applying them.
            options = for_real_nodes(options);
        }
        let recording = run
            .as_ref()
            .map(|run| read_optional::<Recording>(&run.recording()))
            .transpose()?
            .flatten();
        if let Some(run) = run.as_ref().filter(|_| recording.is_some()) {
            let writer = run.read_writer().map_err(usage)?;
            let current = Writer::current();
            if writer != current {
                listener(Message::Warning(format!(
                    "the version differs: this run was made by {writer}, and this is {current}. \
                     It is repeated with the same options, but may take another course"
                )));
            }
        }
        let system = options.system.clone();
        if let Some(recording) = &recording {
            relocate(&mut options, &recording.directory, listener);
        }
        Ok(CampaignFile {
            is_system_elsewhere: options.system != system,
            options,
            run,
            recording: recording.map(Arc::new),
        })
    }

    /// Returns the request for runs that are not replays. `options` are merged from this file and
    /// the command line.
    pub fn request(&self, options: TestOptions) -> RunRequest {
        RunRequest {
            recording: self.recording.clone(),
            ..RunRequest::new(TestOptions { violation: None, ..options })
        }
    }

    /// Like [`CampaignFile::request`] for a single run, which is a replay if it keeps the seed and
    /// the testbed of a simulated run. `given` are the options of the command line.
    pub fn single_request(&self, options: TestOptions, given: &TestOptions) -> RunRequest {
        let is_replay = options.capabilities().replays
            && options.testbed == self.options.testbed
            && options.seed == self.options.seed;
        if !is_replay {
            return self.request(options);
        }
        let original = Original {
            options: self.options.clone(),
            directory: self.run.as_ref().map(|run| run.path().to_owned()),
            is_same_test: given.clone().without_system().or(self.options.clone()) == self.options,
            is_elsewhere: given.system.is_none() && self.is_system_elsewhere,
        };
        let until = match (&self.recording, &options.violation) {
            (Some(recording), _) => Until::as_before(recording.stopped_by.clone()),
            (None, Some(violation)) => Until::Recurrence(violation.clone()),
            (None, None) => Until::NewViolation,
        };
        RunRequest {
            until,
            purpose: Purpose::Replay(Box::new(original)),
            recording: self.recording.clone(),
            ..RunRequest::new(options)
        }
    }

    /// Returns whether the original run already reported the same violations as `replay`.
    pub fn has_shown_violations(&self, replay: &RecordedRun<'_>) -> bool {
        let earlier = self.run.as_ref().and_then(read_verdict);
        let violations = Violation::all(&replay.verdict);
        !violations.is_empty() && earlier.is_some_and(|run| Violation::all(&run) == violations)
    }

    /// Returns whether it also reported the same story.
    pub fn has_shown(&self, replay: &RecordedRun<'_>) -> bool {
        let (Some(run), Some(story)) = (&self.run, &replay.description.story) else { return false };
        read_json::<Story>(&run.story()).is_some_and(|earlier| earlier == *story)
            && self.has_shown_violations(replay)
    }
}

/// Adapts the options of a run that was made in the directory `origin` to the current one.
fn relocate(options: &mut TestOptions, origin: &Path, listener: Listener<'_>) {
    // A run that was made elsewhere, e.g. in CI, must not dictate the output directory here.
    if std::env::current_dir().is_ok_and(|here| here != origin) {
        options.out.take_if(|out| out.is_absolute());
    }
    let is_usable =
        |path: &Path| path.is_file() || path.join(labrys_catalog::embedded::DESCRIPTION).is_file();
    for name in options
        .file_names()
        .filter(|name| !name.is_empty() && !labrys_catalog::load::is_built_in(name))
    {
        let there = origin.join(&name);
        if !is_usable(Path::new(name)) && is_usable(&there) {
            listener(Message::Warning(format!(
                "{name} is not here, so it is taken from {}, where the run was made",
                origin.display()
            )));
            *name = there.to_string_lossy().into_owned();
        }
    }
}
