#![no_main]

use std::sync::LazyLock;

/// The subdirectory of `corpus/` that is being fuzzed. Its name selects the reader, e.g. `edn`.
static DIRECTORY: LazyLock<String> = LazyLock::new(|| {
    std::env::var("CORPUS").expect("CORPUS is the name of a directory in corpus/")
});

libfuzzer_sys::fuzz_target!(|text: &[u8]| labrys_fuzz::run(&DIRECTORY, text));
