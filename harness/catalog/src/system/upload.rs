//! Chooses the files beside a description that remote machines get.
//!
//! The directory of a description is often a whole project, with keys, notes and earlier runs. An
//! entry of it is uploaded only if the description, an option or another uploaded file names it.
//! That is a guess about what programs open, so the run lists what it left out.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use labrys_config::inventory::Inventory;
use labrys_config::output::is_output;
use labrys_config::{TestConfig, TestOptions};
use labrys_testbed::{Upload, UploadFile};
use memchr::memmem;
use regex::bytes::Regex;
use regex::escape;

use super::{System, find_chosen};
use crate::description::OWN_DIRECTORY;

/// The size limit of an upload, which is held in memory and sent to every machine for every run.
const MAX_MIB: u64 = 64;

/// The extensions of code that other code names without them, as in `import store`.
pub(super) const MODULES: [&str; 14] = [
    "py", "pyc", "js", "mjs", "cjs", "ts", "lua", "rb", "pm", "class", "java", "jar", "beam", "so",
];

/// Files that Node.js opens although no source file names them.
const IMPLICIT: [&str; 2] = [PACKAGES, "package.json"];
const PACKAGES: &str = "node_modules";

/// Matches a description that gives its whole directory to a program, as in `-cp {system}`, or
/// computes a name in it.
const WHOLE_DIRECTORY: &str = r#"\{system\}(/?[\s'":;]|/[^\s'"/]*[{*$])"#;

/// Matches a private key in the formats of OpenSSH, OpenSSL and PuTTY, also within JSON. A program
/// that reads keys has only their headers.
const PRIVATE_KEY: &str = concat!(
    r"PRIVATE KEY-----(\s|\\[rn])+(Proc-Type: |[A-Za-z0-9+/]{40})",
    r"|(?m:^)-----BEGIN PGP PRIVATE",
    r"|^PuTTY-User-Key-File",
);

/// Matches the start of a file in the formats gzip, zip, xz, bzip2, zstd, lz4 and 7z. It could be a
/// backup with any key in it.
const COMPRESSED: &str =
    r"(?-u)^(\x1f\x8b|PK\x03\x04|\xfd7zXZ|BZh[1-9]|\x28\xb5\x2f\xfd|\x04\x22\x4d\x18|7z\xbc\xaf)";

/// Matches base64 that is long enough for a key, as in a Kubernetes secret or cloud-init.
const BASE64: &str = r"(?-u)[A-Za-z0-9+/]{60}([A-Za-z0-9+/\s]|\\[rn])*";

impl System {
    /// Returns the local path of our own program, if some role runs it.
    pub fn uploaded_program(&self) -> Result<Option<PathBuf>> {
        self.description.our_program().map(|name| find_chosen(self, name)).transpose()
    }

    /// Returns what remote machines need, and a warning if other files stay behind.
    pub fn upload(&self, config: &TestConfig) -> Result<(Upload, Option<String>)> {
        let program = self.uploaded_program()?;
        if !self.description.needs_description_directory() {
            return Ok((Upload { program, ..Upload::default() }, None));
        }
        let commands = serde_json::to_string(&config.commands)?;
        // A program may be a link to where it is built.
        let programs = self
            .description
            .programs()
            .into_iter()
            .filter(|name| name.contains('/') && !name.starts_with(['{', '/']));
        let own: Vec<_> =
            programs.map(|name| format!("{{system}}/{}", name.trim_start_matches("./"))).collect();
        let mut words = vec![self.text.as_str(), &commands];
        words.extend(own.iter().map(String::as_str));
        let directories = self.description.program_directories_at(&self.directory, OWN_DIRECTORY);
        let directories = directories.iter().filter_map(|directory| directory.to_str());
        words.extend(directories.filter(|directory| directory.starts_with(OWN_DIRECTORY)));
        words.extend(self.files.iter().map(|(name, _)| *name));
        words.extend(config.option.iter().map(String::as_str));
        let selection = Selection::of(&self.directory, words.join("\n") + "\n", &config.hosts)?;
        let warning = selection.warning();
        Ok((Upload { program, files: selection.files }, warning))
    }
}

struct Selection<'a> {
    directory: &'a Path,
    /// The description and the options.
    given: String,
    /// The contents of the inventory's SSH keys, to recognize copies under other names.
    login_keys: Vec<Vec<u8>>,
    private_key: Regex,
    compressed: Regex,
    base64: Regex,
    files: BTreeMap<PathBuf, UploadFile>,
    /// The relative paths that nothing refers to yet, each with the pattern that matches a
    /// reference to it.
    unnamed: BTreeMap<PathBuf, Regex>,
    /// The private keys, archives, hidden files and links that are not uploaded, although their
    /// directory is or some file refers to them.
    withheld: BTreeSet<PathBuf>,
    /// The files that contain an SSH key of the inventory. They are never uploaded.
    with_login_key: BTreeSet<PathBuf>,
    left_bytes: u64,
}

impl Selection<'_> {
    fn of<'a>(directory: &'a Path, given: String, inventory: &Inventory) -> Result<Selection<'a>> {
        let keys = inventory.machines.iter().flat_map(|machine| &machine.key).chain(&inventory.key);
        let mut selection = Selection {
            directory,
            given,
            // A key that cannot be read cannot be uploaded either, and ssh reports it.
            login_keys: keys.filter_map(|key| fs::read(key).ok()).collect(),
            private_key: Regex::new(PRIVATE_KEY)?,
            compressed: Regex::new(COMPRESSED)?,
            base64: Regex::new(BASE64)?,
            files: BTreeMap::new(),
            unnamed: BTreeMap::new(),
            withheld: BTreeSet::new(),
            with_login_key: BTreeSet::new(),
            left_bytes: MAX_MIB << 20,
        };
        selection.add(Path::new(""))?;
        let is_whole = Regex::new(WHOLE_DIRECTORY)?.is_match(selection.given.as_bytes());
        for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
            let entry = entry?;
            let name = PathBuf::from(entry.file_name());
            if is_output(&entry.path()) {
                continue;
            }
            let is_part_of_whole = is_whole && !is_hidden(&name);
            let is_implicit = IMPLICIT.iter().any(|implicit| name == Path::new(implicit));
            if is_part_of_whole || is_implicit {
                selection.add_tree(&name)?;
            } else {
                selection.unnamed.insert(name.clone(), any_mention(&name)?);
            }
        }
        while let Some(name) = selection.next_named() {
            selection.unnamed.remove(&name);
            selection.add_tree(&name)?;
        }
        Ok(selection)
    }

    fn next_named(&self) -> Option<PathBuf> {
        self.unnamed.iter().find(|(_, mention)| self.has(mention)).map(|(name, _)| name.clone())
    }

    fn has(&self, mention: &Regex) -> bool {
        // Skip third-party packages: they contain almost any word, but never refer to the user's
        // files.
        let own = self.files.iter().filter(|(name, _)| !name.starts_with(PACKAGES));
        let mut contents = own.flat_map(|(_, file)| &file.content);
        mention.is_match(self.given.as_bytes()) || contents.any(|content| mention.is_match(content))
    }

    fn add_tree(&mut self, name: &Path) -> Result<()> {
        let path = self.directory.join(name);
        if is_output(&path) || !(path.is_dir() || path.is_file()) {
            return Ok(());
        }
        if !self.is_allowed(name) {
            self.withheld.insert(name.to_owned());
            return Ok(());
        }
        let named = || format!("uploading {}", path.display());
        self.add(name).with_context(named)?;
        if path.is_dir() {
            for entry in fs::read_dir(&path).with_context(named)? {
                self.add_tree(&name.join(entry?.file_name()))?;
            }
        }
        Ok(())
    }

    fn add(&mut self, name: &Path) -> Result<()> {
        let path = self.directory.join(name);
        let metadata = fs::metadata(&path)?;
        let mode = metadata.mode() & 0o777;
        if metadata.is_dir() {
            // The agent must be able to remove it.
            self.files.insert(name.to_owned(), UploadFile { content: None, mode: mode | 0o700 });
            return Ok(());
        }
        self.left_bytes = self.left_bytes.checked_sub(metadata.len()).with_context(|| {
            format!(
                "the system has more than {MAX_MIB} MiB. Install large files on the machines, and \
                 move them away from system.toml"
            )
        })?;
        let content = fs::read(&path)?;
        let decoded = self.decoded(&content);
        let forms = || decoded.iter().chain([&content]);
        if forms().any(|form| self.has_login_key(form)) {
            self.with_login_key.insert(name.to_owned());
            return Ok(());
        }
        // JAR files are programs, and too numerous for the user to request one by one.
        let is_archive = self.compressed.is_match(&content)
            && name.extension().is_none_or(|extension| extension != "jar");
        let may_have_key = is_archive || forms().any(|form| self.private_key.is_match(form));
        // A node may need a key for TLS, but the description must request it. A mention in another
        // file is not enough.
        if may_have_key && !self.is_requested(name) {
            self.withheld.insert(name.to_owned());
            return Ok(());
        }
        self.files.insert(name.to_owned(), UploadFile { content: Some(content), mode });
        Ok(())
    }

    /// Recursively decodes the gzip and base64 data in `content`. Stops at four times the size
    /// limit.
    fn decoded(&self, content: &[u8]) -> Vec<Vec<u8>> {
        let mut left_bytes = 4 * (MAX_MIB << 20);
        let mut decoded = self.decoded_once(content, left_bytes);
        let mut next = 0;
        while let Some(part) = decoded.get(next)
            && left_bytes > 0
        {
            let inner = self.decoded_once(part, left_bytes);
            left_bytes =
                left_bytes.saturating_sub(inner.iter().map(|bytes| bytes.len() as u64).sum());
            decoded.extend(inner);
            next += 1;
        }
        decoded
    }

    fn decoded_once(&self, content: &[u8], max_bytes: u64) -> Vec<Vec<u8>> {
        let mut unpacked = Vec::new();
        // An error means that the rest is not gzip.
        let _ =
            flate2::read::MultiGzDecoder::new(content).take(max_bytes).read_to_end(&mut unpacked);
        let mut parts = vec![unpacked];
        for found in self.base64.find_iter(content) {
            let mut letters = String::from_utf8_lossy(found.as_bytes())
                .replace(r"\r", "")
                .replace(r"\n", "")
                .into_bytes();
            letters.retain(u8::is_ascii_graphic);
            // The match may include the next word. Pad it to a whole base64 group, so that the end
            // of the key is decoded in any case.
            letters.resize(letters.len().next_multiple_of(4), b'A');
            parts.extend(STANDARD_NO_PAD.decode(letters));
        }
        parts.retain(|part| !part.is_empty());
        parts
    }

    /// Returns whether `content` has all lines of a key of the inventory, however they are
    /// separated.
    fn has_login_key(&self, content: &[u8]) -> bool {
        let has_line = |line: &[u8]| memmem::find(content, line.trim_ascii()).is_some();
        self.login_keys.iter().any(|key| {
            !key.trim_ascii().is_empty() && key.split(|byte| *byte == b'\n').all(has_line)
        })
    }

    /// Returns whether the description or an option has `{system}/NAME`.
    fn is_requested(&self, name: &Path) -> bool {
        let path = format!("{{system}}/{}", name.display());
        let is_longer = |rest: &str| {
            rest.starts_with(|next: char| next.is_alphanumeric() || "._-".contains(next))
        };
        self.given.split(&path).skip(1).any(|rest| !is_longer(rest))
    }

    /// Returns whether a file or a directory may be uploaded, apart from its content. Hidden files
    /// often hold secrets, and a link can lead anywhere.
    fn is_allowed(&self, name: &Path) -> bool {
        let path = self.directory.join(name);
        let is_ordinary = |target: PathBuf| {
            let below = self
                .directory
                .canonicalize()
                .ok()
                .and_then(|top| Some(target.strip_prefix(top).ok()?.to_owned()));
            target.is_file() && below.is_some_and(|below| !below.ancestors().any(is_hidden))
        };
        let is_unusual_link = || path.is_symlink() && !path.canonicalize().is_ok_and(is_ordinary);
        let needs_request = is_hidden(&path) || is_unusual_link();
        !needs_request || self.is_requested(name)
    }

    fn warning(&self) -> Option<String> {
        /// Keeps the warning to a few lines.
        const MAX_LISTED: usize = 12;
        // Do not warn about Labrys's own configuration or the inventory's keys.
        let is_expected = |name: &Path| {
            let path = self.directory.join(name);
            let is_small = path.metadata().is_ok_and(|file| file.is_file() && file.len() < 1 << 20);
            is_small
                && fs::read_to_string(&path).is_ok_and(|text| {
                    self.given.starts_with(&text)
                        || self.has_login_key(text.as_bytes())
                        || toml::from_str::<Inventory>(&text).is_ok()
                        || TestOptions::parse(&text, name).is_ok()
                })
        };
        let mut names: Vec<_> = self
            .withheld
            .iter()
            .chain(self.unnamed.keys().filter(|name| !is_hidden(name)))
            .filter(|name| !is_expected(name))
            .map(|name| name.display().to_string())
            .collect();
        let refused = self.with_login_key.iter().filter(|name| self.is_requested(name));
        names.extend(
            refused.map(|name| {
                format!("{} (never, because it has a key of hosts.toml)", name.display())
            }),
        );
        if names.len() > MAX_LISTED {
            let more = names.drain(MAX_LISTED..).count();
            names.push(format!("and {more} more"));
        }
        (!names.is_empty()).then(|| {
            format!(
                "not uploaded: {}. If the nodes need one of these, add a comment `# \
                 {{system}}/NAME` to system.toml",
                names.join(", ")
            )
        })
    }
}

fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// Returns the pattern of `text` as a whole word.
fn word(text: &str) -> String {
    format!(r"(?-u:^|\W){}(?-u:$|\W)", escape(text))
}

/// Returns the pattern of the ways to refer to a file: by its name, as a module, or by a computed
/// name such as `*.conf` or `$node.conf`.
fn any_mention(name: &Path) -> Result<Regex> {
    let name = name.to_string_lossy();
    let mut patterns = vec![word(&name)];
    if let Some((stem, extension)) = name.rsplit_once('.')
        && !stem.is_empty()
    {
        patterns
            .push(format!(r#"(?-u:[*}}]|[+,] ?['"]|%[sd]|\$\w+)\.{}(?-u:\b)"#, escape(extension)));
        if MODULES.contains(&extension) {
            patterns.extend(stem.split('.').next().map(word));
        }
    }
    Ok(Regex::new(&patterns.join("|"))?)
}

#[cfg(test)]
mod tests {
    use labrys_config::output::{self, Content};

    use super::*;

    fn project() -> tempfile::TempDir {
        let project = tempfile::tempdir().unwrap();
        output::create(&project.path().join("results"), Content::Runs).unwrap();
        let key = |body: &str| format!("-----BEGIN OPENSSH PRIVATE KEY-----\n{body:A<64}\n");
        for (name, text) in [
            ("server.py", "import secrets, store # results, vm.pem, .env"),
            ("store.py", "open(f'{node}.conf'); load('tls', 'ca.key')"),
            ("n1.conf", ""),
            ("secrets.txt", "hunter2"),
            (".env", "TOKEN=x"),
            ("results/log", ""),
            ("vm.pem", &key("login")),
            ("tls/copy.pem", &format!("bundle\n{}", key("login").replace('\n', "\r\n"))),
            ("tls/node.key", &key("node")),
            ("tls/ca.key", &key("authority")),
        ] {
            let path = project.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        std::os::unix::fs::symlink(project.path(), project.path().join("tls/circle")).unwrap();
        project
    }

    /// Returns the names that are uploaded, and the warning.
    fn select(project: &Path, description: &str) -> Result<(String, String)> {
        let inventory = Inventory { key: Some(project.join("vm.pem")), ..Inventory::default() };
        let selection = Selection::of(project, description.to_owned(), &inventory)?;
        let names: Vec<_> =
            selection.files.keys().skip(1).map(|name| name.display().to_string()).collect();
        Ok((names.join(" "), selection.warning().unwrap_or_default()))
    }

    #[test]
    fn only_what_is_named_is_uploaded() {
        let (names, warning) = select(
            project().path(),
            "start = ['{system}/server.py', '{system}/tls/node.key', '{system}/tls/copy.pem']",
        )
        .unwrap();
        assert_eq!(names, "n1.conf server.py store.py tls tls/node.key");
        assert!(
            warning.starts_with(
                "not uploaded: .env, tls/ca.key, tls/circle, secrets.txt, tls/copy.pem (never"
            ),
            "{warning}"
        );
    }

    #[test]
    fn a_whole_directory_is_uploaded_without_output_and_other_keys() {
        let (names, _) = select(project().path(), "start = ['java', '-cp', '{system}']").unwrap();
        assert_eq!(names, "n1.conf secrets.txt server.py store.py tls");
    }

    #[test]
    fn a_key_stays_behind_when_it_is_encoded_or_packed() {
        let project = project();
        let script = "mkdir x; (echo 'key: |'; base64 vm.pem; echo 'next: 1') > x/a.yaml; base64 \
            -w0 tls/ca.key > x/b; tar cf x/c.tar vm.pem; tar czf x/d.tgz vm.pem; tar czf x/e.tgz \
            store.py; cp x/e.tgz x/f.tgz; gzip < vm.pem | base64 > x/g; printf '%s\\\\n' $(base64 \
            vm.pem) > x/h";
        let status =
            std::process::Command::new("sh").args(["-ec", script]).current_dir(&project).status();
        assert!(status.unwrap().success());
        let (names, warning) =
            select(project.path(), "{system}/x/a.yaml {system}/x/d.tgz {system}/x/e.tgz").unwrap();
        assert_eq!(names, "x x/e.tgz");
        assert!(warning.starts_with("not uploaded: x/b, x/f.tgz, "), "{warning}");
    }

    #[test]
    fn only_files_that_are_needed_count_towards_the_limit() {
        let project = project();
        fs::File::create(project.path().join("large"))
            .unwrap()
            .set_len((MAX_MIB << 20) + 1)
            .unwrap();
        select(project.path(), "server.py").unwrap();
        assert!(
            format!("{:#}", select(project.path(), "./large").unwrap_err())
                .contains("more than 64 MiB")
        );
    }
}
