//! [`Mirror`]: copies what programs append to some files out of the sandbox, whose file systems vanish if the run is killed.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::DIRECTORY;

/// The real time between two copies. A run on real nodes loses as much if it is killed.
const INTERVAL: Duration = Duration::from_millis(100);

/// See [`Config::referee`](crate::Config::referee).
pub struct Referee {
    questions: File,
    answers: File,
}

impl Referee {
    pub fn open([questions, answers]: &[PathBuf; 2]) -> io::Result<Referee> {
        Ok(Referee { questions: File::options().write(true).open(questions)?, answers: File::open(answers)? })
    }
}

pub struct Mirror {
    /// Relative to [`DIRECTORY`] and to `outside`.
    names: Vec<PathBuf>,
    outside: PathBuf,
    last: Instant,
    referee: Option<Referee>,
}

impl Mirror {
    pub fn new(names: &[PathBuf], outside: &Path, referee: Option<Referee>) -> Mirror {
        Mirror { names: names.to_vec(), outside: outside.to_owned(), last: Instant::now(), referee }
    }

    /// Copies what is new, if that is due. Programs cannot tell when it happens.
    pub fn update(&mut self, now: Instant) -> io::Result<()> {
        if now < self.last + INTERVAL {
            return Ok(());
        }
        self.last = now;
        self.copy()
    }

    /// Brings the copies up to date, and returns the referee's answer, or 0 if there is no referee.
    pub fn ask_referee(&mut self) -> io::Result<u8> {
        self.copy()?;
        let mut answer = [0];
        if let Some(referee) = &mut self.referee {
            referee.questions.write_all(&[0])?;
            referee.answers.read_exact(&mut answer)?;
        }
        Ok(answer[0])
    }

    fn copy(&self) -> io::Result<()> {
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
            super::sys::copy(&mut inside, &mut copy)?;
        }
        Ok(())
    }
}
