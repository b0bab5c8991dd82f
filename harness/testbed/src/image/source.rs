//! [`Source`]: where an image comes from, and the tools that copy it.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, anyhow, bail, ensure};

/// The command that installs the tools for images.
pub const INSTALL_IMAGE_TOOLS: &str = "sudo apt-get install skopeo umoci";

/// The formats of an archive, as skopeo names them.
const ARCHIVES: [&str; 2] = ["docker-archive", "oci-archive"];

/// The command-line clients of local container engines, in order of preference.
const ENGINES: [&str; 2] = ["docker", "podman"];

/// How Docker and Podman say that they do not have an image. Their exit codes do not tell that from
/// other failures. Either message may come from `docker`, which can be a link to Podman.
const NO_SUCH_IMAGE: [&str; 2] = ["no such image", "image not known"];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// A file in one of the [`ARCHIVES`] formats.
    Archive(PathBuf),
    /// A name in a registry.
    Registry(String),
    /// A name that is looked up in the local engines first, and in a registry if no engine has it.
    Named(String),
    /// The ID of an image in a local engine.
    Engine { client: &'static str, id: String },
}

impl Source {
    /// Parses the `image` of a description in `directory`.
    pub fn parse(reference: &str, directory: &Path) -> Result<Source> {
        let file =
            ARCHIVES.iter().find_map(|format| reference.strip_prefix(format)?.strip_prefix(':'));
        let in_registry = reference.strip_prefix("docker://");
        let is_archive = in_registry.is_none()
            && [".tar", ".tar.gz", ".tgz"].iter().any(|ending| reference.ends_with(ending));
        if let Some(file) = file.or(is_archive.then_some(reference)) {
            return Ok(Source::Archive(labrys_simulator::places::real_path(&std::path::absolute(
                directory.join(file),
            )?)));
        }
        let name = in_registry.unwrap_or(reference);
        ensure!(
            name.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '[')
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "./:_-@[]".contains(c)),
            "use the name of an image, such as `my-db:7`, or the path of a .tar file"
        );
        Ok(if in_registry.is_some() { Source::Registry } else { Source::Named }(name.to_owned()))
    }

    /// Resolves `Named` to `Engine` if a local engine has the image, and to `Registry` otherwise.
    /// Returns other sources unchanged.
    ///
    /// # Errors
    /// An engine is installed, but does not say whether it has the image. The image of that name in
    /// a registry may be another than the user's own build.
    pub fn locate(self) -> Result<Source> {
        let Source::Named(name) = self else { return Ok(self) };
        for client in ENGINES {
            match id_in_engine(client, &name) {
                Ok(Some(id)) => return Ok(Source::Engine { client, id }),
                Ok(None) => {}
                // A digest names the same image everywhere.
                Err(_) if name.contains('@') => {}
                Err(error) => bail!(
                    "cannot ask `{client}` whether it has this image: {error}. Make `{client} \
                     images` work, or write `docker://{name}` to take the image from its registry"
                ),
            }
        }
        Ok(Source::Registry(name))
    }

    /// Returns a text that changes whenever a local image does. For an image in a registry, the
    /// text is constant.
    pub fn fingerprint(&self) -> Result<String> {
        Ok(match self {
            Source::Archive(file) => {
                let file = std::fs::metadata(file).with_context(|| file.display().to_string())?;
                format!("{} {} {}.{}", file.ino(), file.len(), file.ctime(), file.ctime_nsec())
            }
            Source::Engine { id, .. } => id.clone(),
            Source::Registry(_) | Source::Named(_) => "registry".to_owned(),
        })
    }

    /// Unpacks the image to `rootfs` in the empty directory `into`, and returns its configuration
    /// as JSON.
    pub fn unpack(&self, into: &Path) -> Result<String> {
        const LAYOUT: &str = "layout:image";
        let tool = |name: &str| {
            let mut command = Command::new(name);
            command.current_dir(into);
            command
        };
        let copy = |from: &str, options: &[&str]| {
            // umoci 0.4 cannot unpack layers that are compressed with zstd.
            let common = ["copy", "--quiet", "--remove-signatures", "--dest-compress-format=gzip"];
            run(tool("skopeo").args(common).args(options).args([from, &format!("oci:{LAYOUT}")]))
        };
        match self {
            Source::Archive(file) => {
                // Pass the archive through a link, because skopeo would cut its real path off at
                // the first colon.
                std::os::unix::fs::symlink(file, into.join("archive"))?;
                let [first, second] = ARCHIVES.map(|format| format!("{format}:archive"));
                copy(&first, &[])
                    .or_else(|one| copy(&second, &[]).map_err(|two| anyhow!("{one}; {two}")))?
            }
            Source::Engine { client, id } => {
                run(tool(client).args(["save", "--output=archive", id]))?;
                copy("docker-archive:archive", &[])?
            }
            Source::Registry(name) | Source::Named(name) => {
                let plain_http = is_on_loopback(name).then_some("--src-tls-verify=false");
                copy(&format!("docker://{}", without_needless_tag(name)), plain_http.as_slice())?
            }
        };
        let config =
            run(tool("skopeo").args(["inspect", "--config", "--raw", &format!("oci:{LAYOUT}")]))?;
        // Use `--rootless` even as root: all files then belong to the caller, and device nodes
        // become empty files.
        run(tool("umoci").args(["raw", "unpack", "--rootless", "--image", LAYOUT, "rootfs"]))?;
        // Make everything writable for the owner, because a read-only directory could not be
        // removed later. Clear the setuid and setgid bits, which are useless when the container's
        // only user owns all files. chmod does not follow symbolic links.
        run(tool("chmod").args(["-R", "u+rwX,ug-s", "rootfs"]))?;
        run(tool("rm").args(["-rf", "layout", "archive"]))?;
        Ok(config)
    }
}

/// Returns the ID that an engine has for an image, or `None` if it has no such image or is not
/// installed.
fn id_in_engine(client: &str, name: &str) -> Result<Option<String>> {
    let mut inspect = Command::new(client);
    inspect.args(["image", "inspect", "--format={{.Id}}", name]).stdin(Stdio::null());
    let output = match inspect.output() {
        Ok(output) => output,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        // A directory in `PATH` that the user cannot search gives this error for any missing name.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    if output.status.success() {
        return Ok(Some(String::from_utf8_lossy(&output.stdout).trim().to_owned()));
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    let message = errors.split_whitespace().collect::<Vec<_>>().join(" ");
    if NO_SUCH_IMAGE.iter().any(|words| message.to_lowercase().contains(words)) {
        return Ok(None);
    }
    ensure!(!message.is_empty(), "it failed with {}", output.status);
    bail!("{}", message.trim_end_matches('.'))
}

/// Returns whether the name's registry is on this machine. Like Docker, we require TLS only from
/// remote registries.
fn is_on_loopback(name: &str) -> bool {
    let Some((registry, _)) = name.split_once('/') else { return false };
    let host = match registry.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next(),
        None => registry.split(':').next(),
    };
    host.is_some_and(|host| {
        host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    })
}

/// Removes the tag from `NAME:TAG@DIGEST`. Docker ignores it, and skopeo refuses it.
fn without_needless_tag(name: &str) -> String {
    let Some((tagged, digest)) = name.split_once('@') else { return name.to_owned() };
    // A colon before a slash is that of the registry's port.
    let untagged = tagged.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    format!("{}@{digest}", untagged.map_or(tagged, |(repository, _)| repository))
}

/// Runs a tool, and returns its standard output. If the tool fails, the error quotes the last line
/// of its standard error.
pub(super) fn run(command: &mut Command) -> Result<String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output().map_err(|error| {
        anyhow!("cannot run `{name}`: {error}. Images need: {INSTALL_IMAGE_TOOLS}")
    })?;
    let errors = String::from_utf8_lossy(&output.stderr);
    let last = errors.trim_end().lines().last().unwrap_or_default();
    // skopeo logs `time="…" level=fatal msg="…"`.
    let message = last.split_once(" msg=").map_or(last, |(_, message)| message.trim_matches('"'));
    ensure!(output.status.success(), "{name}: {}", message.replace("\\\"", "\"").trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_is_an_archive_or_a_name_and_never_an_option() {
        let parse = |reference| Source::parse(reference, Path::new("/db")).ok();
        assert_eq!(parse("build/db.tar"), Some(Source::Archive("/db/build/db.tar".into())));
        assert_eq!(parse("oci-archive:/images/db"), Some(Source::Archive("/images/db".into())));
        assert_eq!(parse("docker://my-db:7"), Some(Source::Registry("my-db:7".to_owned())));
        assert_eq!(
            parse("quay.io/a/b@sha256:0f"),
            Some(Source::Named("quay.io/a/b@sha256:0f".to_owned()))
        );
        assert_eq!([parse("--help"), parse("a b"), parse("")], [None, None, None]);
    }

    #[test]
    fn a_digest_replaces_the_tag() {
        let names = ["db:7@sha256:0f", "a:5000/db:7@sha256:0f", "a:5000/db@sha256:0f", "db:7"];
        let expected = ["db@sha256:0f", "a:5000/db@sha256:0f", "a:5000/db@sha256:0f", "db:7"];
        assert_eq!(names.map(without_needless_tag), expected);
    }

    #[test]
    fn only_a_registry_on_loopback_may_lack_tls() {
        assert!(is_on_loopback("localhost:5000/db") && is_on_loopback("127.0.0.1/db:1"));
        assert!(is_on_loopback("127.0.0.2:5000/db") && is_on_loopback("[::1]:5000/db"));
        assert!(!is_on_loopback("localhost.example.com/db") && !is_on_loopback("localhost:5000"));
    }
}
