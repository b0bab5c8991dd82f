//! [`Mirror`]: copies what programs append to some files out of the sandbox, whose file systems vanish if the run is killed.

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::DIRECTORY;

/// The real time between two copies. A run on real nodes loses as much if it is killed.
const INTERVAL: Duration = Duration::from_millis(100);

pub struct Mirror {
    /// Relative to [`DIRECTORY`] and to `outside`.
    names: Vec<PathBuf>,
    outside: PathBuf,
    last: Instant,
}

impl Mirror {
    pub fn new(names: &[PathBuf], outside: &Path) -> Mirror {
        Mirror { names: names.to_vec(), outside: outside.to_owned(), last: Instant::now() }
    }

    /// Copies what is new, if that is due. Programs cannot tell when it happens.
    pub fn update(&mut self, now: Instant) -> io::Result<()> {
        if now < self.last + INTERVAL {
            return Ok(());
        }
        self.last = now;
        for name in &self.names {
            let path = Path::new(DIRECTORY).join(name);
            let mut inside =
                match File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)
                {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    opened => opened?,
                };
            let mut copy = File::options().create(true).append(true).open(self.outside.join(name))?;
            inside.seek(SeekFrom::Start(copy.metadata()?.len()))?;
            io::copy(&mut inside, &mut copy)?;
        }
        Ok(())
    }
}
