//! [`Program`]: an executable to upload, identified by its checksum.

use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Program {
    pub name: String,
    pub path: PathBuf,
    /// SHA-256, in hexadecimal digits.
    pub sum: String,
    pub length_bytes: u64,
}

impl Program {
    pub fn read(name: &str, path: &Path) -> std::io::Result<Program> {
        let content = std::fs::read(path)?;
        let length_bytes = content.len() as u64;
        let sum = Sha256::digest(content).iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(Program { name: name.to_owned(), path: path.to_owned(), sum, length_bytes })
    }

    /// Returns the program's remote path under the working directory `directory`.
    pub fn on(&self, directory: &Path) -> PathBuf {
        directory.join("bin").join(format!("{}-{}", self.name, &self.sum[..16]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_identified_by_its_sha256_sum() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("p");
        std::fs::write(&path, "abc").expect("written");
        let program = Program::read("p", &path).expect("read");
        // FIPS 180-2, appendix B.1.
        assert_eq!(program.sum, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        assert_eq!(program.on(Path::new("/d")), Path::new("/d/bin/p-ba7816bf8f01cfea"));
    }
}
