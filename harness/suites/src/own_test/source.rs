//! Finds the text of a line that a test names as `FILE:LINE`.

use std::path::Path;

use labrys_checker::test_step::SourceLine;
use labrys_sanitize::secrets;

/// Where a relative path may begin, below the working directory or one above it. Cargo's begin at
/// the workspace. Java's are those of packages, which Maven and Gradle keep in one place.
const ROOTS: [&str; 3] = ["", "src/test/java", "src/test/kotlin"];

pub(super) fn line_at(at: &str, working_directory: &Path) -> SourceLine {
    let text = text_at(at, working_directory).unwrap_or_default();
    SourceLine { at: at.to_owned(), text: secrets::mask(text.trim()) }
}

fn text_at(at: &str, working_directory: &Path) -> Option<String> {
    let (file, number) = at.rsplit_once(':')?;
    let position = number.parse::<usize>().ok()?.checked_sub(1)?;
    let roots = working_directory.ancestors().flat_map(|above| ROOTS.map(|root| above.join(root)));
    let path = roots.map(|root| root.join(file)).find(|path| path.is_file())?;
    Some(std::fs::read_to_string(path).ok()?.lines().nth(position)?.to_owned())
}
