//! The cache of unpacked images.
//!
//! Each image reference, such as `my-db:7`, has a directory under `~/.cache/labrys/images`. That
//! directory holds a subdirectory for each version, named by the image's ID, and `current.json`,
//! which names the latest version. A run holds a shared lock on the version that it uses. A fetch
//! that unpacks the image again removes the older versions that no run has locked.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::THIS_MACHINE;
use super::container::empty_directory;
use super::source::{Source, run};
use crate::process::write_atomically;

const CURRENT: &str = "current.json";
const CONFIG: &str = "config.json";

#[derive(Serialize, Deserialize)]
struct Current {
    id: String,
    fingerprint: String,
}

/// An unpacked image, with the fields of its configuration that Labrys honours.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs, reason = "named as in the OCI image specification")]
pub struct Image {
    /// The SHA-256 of its configuration, in hexadecimal. Empty for [`THIS_MACHINE`].
    pub id: String,
    /// The directory with its files.
    pub root: PathBuf,
    pub entrypoint: Vec<String>,
    pub command: Vec<String>,
    pub environment: Vec<(String, String)>,
    pub working_directory: String,
    pub user: String,
    pub volumes: Vec<String>,
}

/// The `config` object of an image's configuration. Docker writes `null` for what is not set.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Config {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    working_dir: Option<String>,
    user: Option<String>,
    volumes: Option<std::collections::BTreeMap<String, serde::de::IgnoredAny>>,
}

#[derive(Deserialize)]
struct ConfigFile {
    config: Option<Config>,
}

impl Image {
    /// Opens an image that [`fetch`] has cached. Locks it, so that no later fetch removes it before
    /// this process exits.
    pub fn open(reference: &str, directory: &Path) -> Result<Image> {
        if reference == THIS_MACHINE {
            return Ok(Image { root: empty_directory()?, ..Image::default() });
        }
        let open = || {
            let cache = cache_of(&Source::parse(reference, directory)?)?;
            let Current { id, .. } = current(&cache).context("it has not been fetched")?;
            let file = File::open(cache.join(&id).join(CONFIG))?;
            file.lock_shared()?;
            let ConfigFile { config } =
                serde_json::from_slice(std::io::read_to_string(&file)?.as_bytes())?;
            std::mem::forget(file);
            let config = config.unwrap_or_default();
            let variable =
                |text: &String| text.split_once('=').map(|(a, b)| (a.to_owned(), b.to_owned()));
            anyhow::Ok(Image {
                root: cache.join(&id).join("rootfs"),
                id,
                entrypoint: config.entrypoint.unwrap_or_default(),
                command: config.cmd.unwrap_or_default(),
                environment: config.env.iter().flatten().filter_map(variable).collect(),
                working_directory: config.working_dir.unwrap_or_default(),
                user: config.user.unwrap_or_default(),
                volumes: config.volumes.unwrap_or_default().into_keys().collect(),
            })
        };
        open().with_context(|| format!("image `{reference}`"))
    }
}

/// Caches the image `reference`, which a system description in `directory` names. If the image has
/// to be downloaded or unpacked, calls `on_start` first.
///
/// An archive, or an image from a local container engine, is unpacked again when it has changed. An
/// image from a registry is downloaded only once, unless `refresh` is set. Concurrent calls for the
/// same reference take turns.
pub fn fetch(
    reference: &str,
    directory: &Path,
    refresh: bool,
    on_start: impl FnOnce(),
) -> Result<()> {
    if reference == THIS_MACHINE {
        return Ok(());
    }
    // A sandbox reaches no engine and no registry. The process outside has fetched the image.
    if labrys_simulator::places::is_in_sandbox() {
        return Ok(());
    }
    let fetch = || {
        let source = Source::parse(reference, directory)?;
        let cache = cache_of(&source)?;
        let source = source.locate()?;
        let fingerprint = source.fingerprint()?;
        let private = DirBuilder::new().recursive(true).mode(0o700).create(&cache);
        private.with_context(|| cache.display().to_string())?;
        let lock = File::open(&cache)?;
        lock.lock()?;
        if !refresh && current(&cache).is_some_and(|current| current.fingerprint == fingerprint) {
            return Ok(());
        }
        on_start();
        let added = add_version(&source, &cache, fingerprint);
        remove_unused(&cache);
        added
    };
    fetch().with_context(|| format!("image `{reference}`"))
}

fn add_version(source: &Source, cache: &Path, fingerprint: String) -> Result<()> {
    let draft = cache.join("draft");
    remove(&draft);
    fs::create_dir(&draft).with_context(|| draft.display().to_string())?;
    let config = source.unpack(&draft)?;
    serde_json::from_slice::<ConfigFile>(config.as_bytes())
        .context("its configuration is malformed")?;
    let id = sha256(&config);
    if !cache.join(&id).exists() {
        fs::write(draft.join(CONFIG), config)?;
        fs::rename(&draft, cache.join(&id))?;
    }
    Ok(write_atomically(&cache.join(CURRENT), &serde_json::to_vec(&Current { id, fingerprint })?)?)
}

/// Removes the `draft` directory, in which an image is unpacked, and the earlier versions that no
/// run uses.
fn remove_unused(cache: &Path) {
    let kept = current(cache).map(|current| cache.join(current.id));
    for path in fs::read_dir(cache).into_iter().flatten().flatten().map(|entry| entry.path()) {
        let is_used = File::open(path.join(CONFIG)).is_ok_and(|file| file.try_lock().is_err());
        if path.is_dir() && !is_used && Some(&path) != kept.as_ref() {
            remove(&path);
        }
    }
}

/// Removes a directory if it can. Makes it writable first, because a failed unpacking may leave
/// read-only directories in it.
fn remove(directory: &Path) {
    let _ = run(Command::new("chmod").args(["-R", "u+rwX"]).arg(directory));
    let _ = fs::remove_dir_all(directory);
}

fn current(cache: &Path) -> Option<Current> {
    let current: Current = serde_json::from_slice(&fs::read(cache.join(CURRENT)).ok()?).ok()?;
    cache.join(&current.id).join(CONFIG).exists().then_some(current)
}

fn cache_of(source: &Source) -> Result<PathBuf> {
    let variable =
        |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let caches = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    let caches =
        caches.context("there is no directory for the cache. Set HOME or XDG_CACHE_HOME")?;
    Ok(std::path::absolute(caches)?
        .join("labrys/images")
        .join(&sha256(&format!("{source:?}"))[..32]))
}

fn sha256(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}
