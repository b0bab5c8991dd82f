//! Takes what does not fit into a message from a worker to the submitter, through the object store
//! of JetStream: the directory of a run that is not valid, or a large result.

use std::io::{Cursor, Read as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use async_nats::jetstream::{self, object_store};
use flate2::read::GzDecoder;
use labrys_config::files::write_file;
use labrys_config::run_directory::RunDirectory;
use labrys_import::archive::{self, Extractor};
use labrys_seed::Seed;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

const BUCKET: &str = "labrys-runs";
/// The server deletes an archive that no submitter has fetched in this time.
const MAX_AGE: Duration = Duration::from_secs(60 * 60);
/// Time limit of one transfer. An archive with missing parts would otherwise be awaited for ever.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Bounds the memory of a transfer, which holds the whole archive.
const MAX_PACKED_BYTES: usize = 64 << 20;
/// Bounds the disk space that an untrusted archive can take.
const MAX_UNPACKED_BYTES: u64 = 512 << 20;
const TOO_LARGE: &str = "a run may take at most 512 MiB, and 64 MiB when it is compressed";

/// Stores the run in `directory` for `gate`, and returns the number of its archive.
pub async fn send(server: &jetstream::Context, gate: &str, directory: PathBuf) -> Result<u64> {
    put(server, gate, &tokio::task::spawn_blocking(move || pack(&directory)).await??).await
}

/// Stores `bytes` for `gate`, and returns their number.
pub async fn put(server: &jetstream::Context, gate: &str, mut bytes: &[u8]) -> Result<u64> {
    ensure!(bytes.len() <= MAX_PACKED_BYTES, "it is larger than {} MiB", MAX_PACKED_BYTES >> 20);
    // The seed is not unique, because two workers may execute the same run.
    let number = SystemTime::UNIX_EPOCH.elapsed()?.as_nanos() as u64;
    let config =
        object_store::Config { bucket: BUCKET.to_owned(), max_age: MAX_AGE, ..Default::default() };
    let store = server.create_object_store(config).await?;
    timeout(TIMEOUT, store.put(format!("{gate}-{number}").as_str(), &mut bytes)).await??;
    Ok(number)
}

/// Returns what [`send`] or [`put`] has stored, and deletes it from the server.
pub async fn fetch(server: &jetstream::Context, gate: &str, number: u64) -> Result<Vec<u8>> {
    let store = server.get_object_store(BUCKET).await?;
    let name = format!("{gate}-{number}");
    let mut packed = Vec::new();
    let mut object = timeout(TIMEOUT, store.get(&name)).await??.take(MAX_PACKED_BYTES as u64 + 1);
    timeout(TIMEOUT, object.read_to_end(&mut packed)).await??;
    // If this fails, the archive expires.
    let _ = store.delete(&name).await;
    ensure!(packed.len() <= MAX_PACKED_BYTES, TOO_LARGE);
    Ok(packed)
}

/// Returns a run as an archive, without the nodes' data: the directories below `nodes/NAME/`.
fn pack(directory: &Path) -> Result<Vec<u8>> {
    let nodes = directory.join("nodes");
    let is_wanted =
        |entry: &walkdir::DirEntry| entry.depth() <= 3 || !entry.path().starts_with(&nodes);
    let mut packed = Cursor::new(vec![0; MAX_PACKED_BYTES].into_boxed_slice());
    let written = archive::write(directory, "", is_wanted, &mut packed);
    let length = packed.position() as usize;
    ensure!(length < MAX_PACKED_BYTES, TOO_LARGE);
    written?;
    Ok(packed.get_ref()[..length].to_vec())
}

/// Makes a run directory of `campaign` below `out` from an untrusted archive, and returns its path.
/// An error leaves no files behind.
pub fn unpack(packed: &[u8], out: &Path, campaign: &str, seed: u64) -> Result<PathBuf> {
    let mut bytes = Vec::new();
    GzDecoder::new(packed).take(MAX_UNPACKED_BYTES + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= MAX_UNPACKED_BYTES, TOO_LARGE);
    let temporary = tempfile::tempdir_in(out)?;
    Extractor { directory: temporary.path(), left_bytes: MAX_UNPACKED_BYTES, too_large: TOO_LARGE }
        .write_tar(&bytes)?;

    // A replay must not write to the worker's output directory.
    let file =
        RunDirectory::open(temporary.path()).ok().context("the archive has no test.toml")?.config();
    let mut options: toml::Table = std::fs::read_to_string(&file)?.parse()?;
    options.remove("out");
    write_file(&file, options.to_string())?;

    let run = RunDirectory::create(out, campaign, SystemTime::now(), Seed(seed))?;
    run.replace_with(temporary.path())?;
    Ok(run.path().to_owned())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use flate2::write::GzEncoder;
    use tar::EntryType::{self, Link, Regular, Symlink};

    use super::*;

    /// Returns an archive of empty setuid entries. Links point to `../..`.
    fn hostile(entries: &[(&str, EntryType)]) -> Vec<u8> {
        let mut archive =
            tar::Builder::new(GzEncoder::new(Vec::new(), flate2::Compression::fast()));
        for (name, kind) in entries {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(*kind);
            header.set_link_name("../..").unwrap();
            header.set_mode(0o4777);
            header.set_size(0);
            header.set_cksum();
            archive.append(&header, std::io::empty()).unwrap();
        }
        archive.into_inner().unwrap().finish().unwrap()
    }

    #[labrys_prerequisites::capped(1200)]
    #[test]
    #[ignore = "slow: compresses 600 MiB"]
    fn a_run_past_the_limits_of_a_transfer_is_refused() {
        let run = tempfile::tempdir().unwrap();
        let out = tempfile::tempdir().unwrap();
        let log = run.path().join("log");
        std::fs::File::create(&log).unwrap().set_len(MAX_UNPACKED_BYTES + 1).unwrap();
        let packed = pack(run.path()).unwrap();
        assert_eq!(unpack(&packed, out.path(), "a", 1).unwrap_err().to_string(), TOO_LARGE);
        assert_eq!(out.path().read_dir().unwrap().count(), 0);

        // These bytes do not repeat within the window of the compression.
        let noise: Vec<u8> = (0..1 << 17).map(|index| Seed(1).fork_index(index).0 as u8).collect();
        std::fs::write(&log, noise.repeat(MAX_PACKED_BYTES / noise.len() + 8)).unwrap();
        assert_eq!(pack(run.path()).map(drop).unwrap_err().to_string(), TOO_LARGE);
    }

    #[test]
    fn a_hostile_archive_writes_only_plain_files_into_its_run() {
        let out = tempfile::tempdir().unwrap();
        let out = out.path();
        let config = ("test.toml", Regular);
        let whole = hostile(&[config, ("up", Symlink), ("hard", Link), ("up/file", Regular)]);
        for refused in
            [&hostile(&[config, ("../file", Regular)]), &hostile(&[]), &whole[..whole.len() / 2]]
        {
            assert!(unpack(refused, out, "a", 1).is_err());
            assert_eq!(out.read_dir().unwrap().count(), 0);
        }
        let run = unpack(&whole, out, "a", 1).unwrap();
        assert!(!run.join("up").is_symlink() && !run.join("hard").exists());
        assert_eq!(run.join("up/file").metadata().unwrap().permissions().mode() & 0o7777, 0o755);
    }
}
