#![no_main]

use std::sync::LazyLock;

/// The corpus directory of the inputs.
static DIRECTORY: LazyLock<String> =
    LazyLock::new(|| std::env::var("CORPUS").expect("CORPUS is the name of a directory in corpus/"));

libfuzzer_sys::fuzz_target!(|text: &[u8]| labrys_fuzz::run(&DIRECTORY, text));
