//! [`PartFiles`]: the finished parts of a long run on the disk.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use labrys_history::{History, ReadOptions, read_history, write_json_lines};

/// A higher level takes several times the CPU from the nodes, and saves a tenth.
const LEVEL: u32 = 3;

/// The files of the parts before the one in `history.jsonl`. They are numbered from 1.
#[derive(Clone, Debug)]
pub struct PartFiles {
    directory: PathBuf,
}

impl PartFiles {
    /// Returns those of the run in this directory.
    pub fn of_run(run: &Path) -> PartFiles {
        PartFiles { directory: run.join("parts") }
    }

    /// Returns their directory. Only a long run has it.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the number of the last one, or 0 if the run has only one part.
    pub fn count(&self) -> u32 {
        let number = |entry: fs::DirEntry| {
            let name = entry.file_name().into_string().ok()?;
            name.trim_end_matches(".gz").strip_suffix(".jsonl")?.parse().ok()
        };
        fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(number)
            .max()
            .unwrap_or(0)
    }

    /// Returns the file that a part has until it is compressed.
    pub fn plain(&self, number: u32) -> PathBuf {
        self.directory.join(format!("{number:06}.jsonl"))
    }

    fn compressed(&self, number: u32) -> PathBuf {
        self.plain(number).with_added_extension("gz")
    }

    /// Returns the file with the history that the reports show: the faults and the nodes of the
    /// whole run, and the operations around the violations and at the end.
    pub fn outline(&self) -> PathBuf {
        self.directory.with_file_name("internal").join("outline.jsonl")
    }

    pub(super) fn read(&self, number: u32, options: &ReadOptions) -> Result<History> {
        let compressed = self.compressed(number);
        let file = if compressed.exists() { compressed } else { self.plain(number) };
        Ok(read_history(file, options)?.history)
    }

    /// Compresses a part. At any moment, one of its two files is complete.
    pub fn compress(&self, number: u32) -> Result<()> {
        let plain = self.plain(number);
        let compress = || -> io::Result<()> {
            write_atomically(&self.compressed(number), |file| {
                let mut encoder = GzEncoder::new(file, Compression::new(LEVEL));
                io::copy(&mut fs::File::open(&plain)?, &mut encoder)?;
                encoder.finish()?.sync_all()
            })?;
            fs::remove_file(&plain)
        };
        compress().with_context(|| format!("compressing {}", plain.display()))
    }

    /// Writes the [outline](PartFiles::outline).
    pub fn write_outline(&self, history: &History) -> Result<()> {
        let path = self.outline();
        write_atomically(&path, |mut file| write_json_lines(&mut file, history.events()))
            .with_context(|| path.display().to_string())
    }
}

fn write_atomically(
    path: &Path,
    write: impl FnOnce(&fs::File) -> io::Result<()>,
) -> io::Result<()> {
    let mut builder = tempfile::Builder::new();
    let directory = path.parent().unwrap_or(path);
    // It gets the usual permissions, so that CI can upload it as another user.
    let draft = builder.prefix(".draft").make_in(directory, |path| fs::File::create_new(path))?;
    write(draft.as_file())?;
    draft.persist(path)?;
    Ok(())
}
