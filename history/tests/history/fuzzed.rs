//! Runs the fuzz target's checks on its committed corpus, including every input that once failed.

use std::fs::read_dir;
use std::path::Path;

#[path = "../../fuzz/src/lib.rs"]
pub mod checks;

#[test]
fn every_input_of_the_corpus_passes() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus");
    let mut inputs = 0;
    for directory in read_dir(corpus).unwrap().map(|entry| entry.unwrap()) {
        let name = directory.file_name().into_string().unwrap();
        for input in read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().path()) {
            let text = std::fs::read(&input).unwrap();
            if let Err(panic) = std::panic::catch_unwind(|| checks::run(&name, &text)) {
                eprintln!("the input is {}", input.display());
                std::panic::resume_unwind(panic);
            }
            inputs += 1;
        }
    }
    assert!(inputs > 50, "{inputs} inputs");
}
