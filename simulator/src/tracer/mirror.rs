//! [`Mirror`]: copies what programs append to some files out of the sandbox, whose file systems
//! vanish if the run is killed.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::DIRECTORY;

/// The real time between two copies, and so the most output that a killed run loses. A run on real
/// nodes loses as much.
const INTERVAL: Duration = Duration::from_millis(100);

/// See [`Config::online_checker`](crate::Config::online_checker).
pub struct OnlineChecker {
    questions: File,
    answers: File,
}

impl OnlineChecker {
    pub fn open([questions, answers]: &[PathBuf; 2]) -> io::Result<OnlineChecker> {
        Ok(OnlineChecker {
            questions: File::options().write(true).open(questions)?,
            answers: File::open(answers)?,
        })
    }
}

pub struct Mirror {
    /// Relative to [`DIRECTORY`] and to `outside`.
    names: Vec<PathBuf>,
    outside: PathBuf,
    last: Instant,
    online_checker: Option<OnlineChecker>,
}

impl Mirror {
    pub fn new(names: &[PathBuf], outside: &Path, online_checker: Option<OnlineChecker>) -> Mirror {
        Mirror {
            names: names.to_vec(),
            outside: outside.to_owned(),
            last: Instant::now(),
            online_checker,
        }
    }

    /// Copies what is new, if that is due. Programs cannot tell when it happens.
    pub fn update(&mut self, now: Instant) -> io::Result<()> {
        if now < self.last + INTERVAL {
            return Ok(());
        }
        self.last = now;
        self.copy()
    }

    /// Brings the copies up to date, and returns the online checker's answer, or 0 if there is no
    /// checker.
    pub fn ask_online_checker(&mut self) -> io::Result<u8> {
        self.copy()?;
        let mut answer = [0];
        if let Some(online_checker) = &mut self.online_checker {
            online_checker.questions.write_all(&[0])?;
            online_checker.answers.read_exact(&mut answer)?;
        }
        Ok(answer[0])
    }

    fn copy(&self) -> io::Result<()> {
        for name in &self.names {
            let path = Path::new(DIRECTORY).join(name);
            let mut inside = match File::options()
                .read(true)
                .custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK)
                .open(path)
            {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                opened => opened?,
            };
            let mut copy =
                File::options().create(true).append(true).open(self.outside.join(name))?;
            inside.seek(SeekFrom::Start(copy.metadata()?.len()))?;
            super::sys::copy(&mut inside, &mut copy)?;
        }
        Ok(())
    }
}
