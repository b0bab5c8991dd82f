//! [`Dockerfile`]: what the last stage of a Dockerfile says about how its program starts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::interpolate::{Interpolator, Occasion};

/// Maximum length of a path on Linux.
const MAX_PATH_BYTES: usize = 4096;

#[derive(Default)]
pub(super) struct Dockerfile {
    pub entrypoint: Vec<String>,
    pub command: Vec<String>,
    pub environment: BTreeMap<String, String>,
    pub working_directory: Option<PathBuf>,
    /// Where it copies the whole of its context.
    pub copy_of_context: Option<PathBuf>,
    pub port: Option<u16>,
}

struct Stage<'a> {
    /// The index of the earlier stage that it continues.
    base: Option<usize>,
    instructions: Vec<(&'a str, &'a str)>,
}

impl Dockerfile {
    /// Reads the stage called `target`, or else the last one.
    pub fn parse(text: &str, target: Option<&str>) -> Dockerfile {
        let lines: Vec<&str> =
            text.lines().filter(|line| !line.trim_start().starts_with('#')).collect();
        let text = lines.join("\n").replace("\\\n", " ");
        let mut stages: Vec<Stage<'_>> = Vec::new();
        let mut by_name = BTreeMap::new();
        for line in text.lines() {
            let Some((instruction, rest)) = line.trim().split_once(char::is_whitespace) else {
                continue;
            };
            if instruction.eq_ignore_ascii_case("FROM") {
                // `FROM [--platform=…] BASE [AS NAME]`
                let mut words = rest.split_whitespace().filter(|word| !word.starts_with("--"));
                let base = words.next().and_then(|base| by_name.get(base).copied());
                by_name.extend(words.nth(1).map(|name| (name, stages.len())));
                stages.push(Stage { base, instructions: Vec::new() });
            } else if let Some(stage) = stages.last_mut() {
                stage.instructions.push((instruction, rest.trim()));
            }
        }
        let wanted = target.and_then(|name| by_name.get(name).copied());
        let last = wanted.or(stages.len().checked_sub(1));
        let chain: Vec<usize> = std::iter::successors(last, |index| stages[*index].base).collect();
        let mut dockerfile = Dockerfile::default();
        let interpolator = Interpolator::new(Occasion::Import);
        for (instruction, rest) in chain.iter().rev().flat_map(|at| &stages[*at].instructions) {
            dockerfile.apply(&instruction.to_uppercase(), rest, &interpolator);
        }
        dockerfile
    }

    fn apply(&mut self, instruction: &str, rest: &str, interpolator: &Interpolator) {
        let command = || {
            serde_json::from_slice(rest.as_bytes())
                .unwrap_or_else(|_| ["sh", "-c", rest].map(String::from).to_vec())
        };
        match instruction {
            "CMD" => self.command = command(),
            "ENTRYPOINT" => self.entrypoint = command(),
            "WORKDIR" => self.working_directory = self.path(rest, interpolator),
            "COPY" | "ADD" if !rest.contains("--from") => {
                let words = rest.split_whitespace().filter(|word| !word.starts_with("--"));
                if let ["." | "./", target] = words.collect::<Vec<_>>()[..] {
                    self.copy_of_context = self.path(target, interpolator);
                }
            }
            "EXPOSE" => {
                self.port = self.port.or_else(|| rest.split([' ', '/']).next()?.parse().ok())
            }
            "ENV" => {
                let pairs = match &shlex::split(rest).unwrap_or_default()[..] {
                    [name, value @ ..] if !name.contains('=') => {
                        vec![format!("{name}={}", value.join(" "))]
                    }
                    pairs => pairs.to_vec(),
                };
                // `PATH`, and values that refer to other variables, make sense only inside the
                // image.
                let own = pairs
                    .iter()
                    .filter_map(|pair| pair.split_once('='))
                    .filter(|(name, value)| *name != "PATH" && !value.contains('$'));
                self.environment
                    .extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
            }
            _ => {}
        }
    }

    /// Returns the absolute form of a directory, unless it is the root.
    fn path(&self, written: &str, interpolator: &Interpolator) -> Option<PathBuf> {
        let lookup = |name: &str| self.environment.get(name).cloned();
        let written = interpolator.text(written.trim_matches('"'), &lookup).ok()?;
        let from = self.working_directory.as_deref().unwrap_or(Path::new("/"));
        let path: PathBuf = from.join(written).components().collect();
        (path.parent().is_some() && path.as_os_str().len() < MAX_PATH_BYTES).then_some(path)
    }
}
