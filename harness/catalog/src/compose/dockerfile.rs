//! [`Dockerfile`]: what the last stage of a Dockerfile says about how its program starts.

use std::collections::BTreeMap;

#[derive(Clone, Default)]
pub(super) struct Dockerfile {
    pub entrypoint: Vec<String>,
    pub command: Vec<String>,
    pub environment: BTreeMap<String, String>,
    pub working_directory: Option<String>,
    pub port: Option<u16>,
}

impl Dockerfile {
    /// Reads the stage called `target`, or else the last one.
    pub fn parse(text: &str, target: Option<&str>) -> Dockerfile {
        let mut stages: Vec<(String, Dockerfile)> = Vec::new();
        let find = |stages: &[(String, Dockerfile)], wanted: &str| {
            Some(stages.iter().find(|(name, _)| name == wanted)?.1.clone())
        };
        for line in text.replace("\r\n", "\n").replace("\\\n", " ").lines() {
            let Some((instruction, rest)) = line.trim().split_once(char::is_whitespace) else {
                continue;
            };
            if instruction.eq_ignore_ascii_case("FROM") {
                // `FROM [--platform=…] BASE [AS NAME]`
                let mut words = rest.split_whitespace().filter(|word| !word.starts_with("--"));
                let base = words.next().and_then(|base| find(&stages, base)).unwrap_or_default();
                stages.push((words.nth(1).unwrap_or_default().to_owned(), base));
            } else if let Some((_, stage)) = stages.last_mut() {
                stage.apply(&instruction.to_uppercase(), rest.trim());
            }
        }
        target
            .and_then(|name| find(&stages, name))
            .or(stages.pop().map(|(_, last)| last))
            .unwrap_or_default()
    }

    fn apply(&mut self, instruction: &str, rest: &str) {
        let command = || {
            serde_json::from_slice(rest.as_bytes())
                .unwrap_or_else(|_| ["sh", "-c", rest].map(String::from).to_vec())
        };
        match instruction {
            "CMD" => self.command = command(),
            "ENTRYPOINT" => self.entrypoint = command(),
            "WORKDIR" => self.working_directory = Some(rest.trim_end_matches('/').to_owned()),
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
}
