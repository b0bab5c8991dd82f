//! The limit on what a program prints, and what is kept beyond it.
//!
//! A log is searched for violations, so it cannot simply end at its limit. A [`Filter`] keeps the
//! lines around each possible violation, and drops the rest.

use regex::bytes::{RegexSet, RegexSetBuilder};

/// The length up to which a log is kept whole. A chatty database writes 100 kB a second, and so
/// takes ten minutes. Reading and searching a log takes about three times its length in memory.
pub const LIMIT_BYTES: u64 = 64 << 20;

/// The line that marks the limit in a log.
pub const NOTE: &str = "labrys: this log has reached its limit of 64 MiB, so parts are left out\n";

/// The line that ends a log of which even possible violations are dropped.
const OVERFLOW: &str = "labrys: too many lines may be violations, so the rest is left out\n";

/// The most that is kept beyond the limit: some two thousand possible violations.
const MAX_KEPT_BYTES: u64 = 16 << 20;

/// The unit in which output is searched and kept. As much is kept after a match, for the message
/// and the stack trace of a panic.
const BLOCK_BYTES: usize = 4 << 10;

/// How much of a line is searched as one, and is kept so that the line is whole.
const MAX_LINE_BYTES: usize = 16 << 10;

/// Takes what a program prints beyond the limit, and keeps what may be a violation.
#[derive(Debug)]
pub struct Filter {
    patterns: RegexSet,
    state: State,
    /// Numbers of bytes so far.
    taken: u64,
    kept: u64,
    /// The stretches of the input that were kept, in order.
    stretches: Vec<Stretch>,
}

#[derive(Debug)]
enum State {
    /// This many more bytes are kept, and then the rest of their line, up to `most_bytes` in all.
    Keeping {
        bytes: usize,
        most_bytes: usize,
    },
    /// Input is dropped. This is its unfinished last line, which may yet match.
    Searching(Vec<u8>),
    Overflowed,
}

/// Where a kept stretch begins, in the input and in the output.
#[derive(Debug)]
struct Stretch {
    taken: u64,
    kept: u64,
}

impl Filter {
    /// Creates a filter for the lines that match one of the regular expressions. It also keeps the
    /// rest of the line in which its input begins.
    ///
    /// # Errors
    /// A pattern is invalid.
    pub fn new(patterns: &[String]) -> Result<Filter, regex::Error> {
        // Many lines are searched at once.
        let of_lines = patterns.iter().map(|pattern| {
            let parts: Vec<String> = pattern
                .split(r"\\")
                .map(|part| part.replace(r"\A", "^").replace(r"\z", "$"))
                .collect();
            parts.join(r"\\")
        });
        let mut all: Vec<String> = of_lines.collect();
        // The input may have passed another filter.
        if !all.is_empty() {
            all.push(regex::escape(OVERFLOW));
        }
        Ok(Filter {
            patterns: RegexSetBuilder::new(all).multi_line(true).crlf(true).build()?,
            state: State::Keeping { bytes: 0, most_bytes: MAX_LINE_BYTES },
            taken: 0,
            kept: 0,
            stretches: vec![Stretch { taken: 0, kept: 0 }],
        })
    }

    /// Takes more input, and returns what is kept of it.
    pub fn push(&mut self, mut input: &[u8]) -> Vec<u8> {
        let mut output = Vec::new();
        while !input.is_empty() {
            let before = output.len();
            let taken = self.step(input, &mut output);
            self.taken += taken as u64;
            self.kept += (output.len() - before) as u64;
            input = &input[taken..];
        }
        output
    }

    /// Returns the position in the output that corresponds to one in the input so far. A dropped
    /// byte is at the end of what was kept before it.
    pub fn position(&self, taken: u64) -> u64 {
        let next = self.stretches.partition_point(|stretch| stretch.taken <= taken);
        let stretch = &self.stretches[next - 1];
        let end = self.stretches.get(next).map_or(self.kept, |stretch| stretch.kept);
        end.min(stretch.kept.saturating_add(taken - stretch.taken))
    }

    /// Takes the start of `input`, and returns its length.
    fn step(&mut self, input: &[u8], output: &mut Vec<u8>) -> usize {
        match &mut self.state {
            State::Overflowed => input.len(),
            State::Searching(_) if self.patterns.is_empty() => input.len(),
            State::Keeping { bytes, most_bytes } => {
                let input = &input[..input.len().min(*most_bytes)];
                let skipped = input.len().min(*bytes);
                let newline = memchr::memchr(b'\n', &input[skipped..]);
                let length = newline.map_or(input.len(), |newline| skipped + newline + 1);
                output.extend(&input[..length]);
                *bytes -= skipped;
                *most_bytes -= length;
                if newline.is_some() || *most_bytes == 0 {
                    if newline.is_none() {
                        output.push(b'\n');
                    }
                    if self.stretches.len() == 1 {
                        output.extend(NOTE.as_bytes());
                    }
                    self.state = State::Searching(Vec::new());
                }
                length
            }
            State::Searching(text) => {
                let start = self.taken - text.len() as u64;
                // In a long line, a block as long as the line avoids searching that again and
                // again.
                let length = input.len().min(BLOCK_BYTES.max(text.len()));
                text.extend(&input[..length]);
                if !self.patterns.is_match(text) {
                    let line = memchr::memrchr(b'\n', text).map_or(0, |newline| newline + 1);
                    text.drain(..line.max(text.len().saturating_sub(MAX_LINE_BYTES)));
                } else if self.kept < MAX_KEPT_BYTES {
                    output.append(text);
                    self.stretches.push(Stretch { taken: start, kept: self.kept });
                    let most_bytes = BLOCK_BYTES + MAX_LINE_BYTES;
                    self.state = State::Keeping { bytes: BLOCK_BYTES, most_bytes };
                } else {
                    output.extend(OVERFLOW.as_bytes());
                    self.state = State::Overflowed;
                }
                length
            }
        }
    }
}

/// Returns whether a [`Filter`] with this output has dropped possible violations.
pub fn has_overflowed(output: &[u8]) -> bool {
    memchr::memmem::find(output, OVERFLOW.as_bytes()).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter() -> Filter {
        Filter::new(&[r"\Apanic: ".to_owned(), "lost [0-9]+$".to_owned()]).unwrap()
    }

    #[test]
    fn every_matching_line_is_kept_whole_with_the_next_wherever_the_input_is_split() {
        let noise = "a line with panic: in its middle\n".repeat(1_000);
        let wanted = ["\npanic: one\nits message\n", "\nwe lost 17\nnext\n", "\npanic: unfinished"];
        let text = format!("rest\n{}", wanted.map(|lines| format!("{noise}{lines}")).concat());
        for length in [1, 7, 100, 4_096, 5_000, text.len()] {
            let mut filter = filter();
            let pieces = text.as_bytes().chunks(length);
            let kept: Vec<u8> = pieces.flat_map(|piece| filter.push(piece)).collect();
            let kept = String::from_utf8(kept).unwrap();
            assert!(kept.starts_with(&format!("rest\n{NOTE}")) && kept.len() < 25_000, "{length}");
            for lines in wanted.map(str::trim_start) {
                let position = filter.position(text.find(lines).unwrap() as u64) as usize;
                assert!(kept[position - 1..].starts_with(&format!("\n{lines}")), "{length}");
            }
            assert!(!has_overflowed(kept.as_bytes()));
        }
    }

    #[test]
    fn a_flood_of_matching_lines_is_bounded_and_says_so_through_a_second_filter() {
        let piece = "panic: again\n".repeat(80_000);
        let mut first = filter();
        let kept: Vec<u8> = (0..40).flat_map(|_| first.push(piece.as_bytes())).collect();
        assert!(kept.len() as u64 <= MAX_KEPT_BYTES + (64 << 10));
        assert!(has_overflowed(&kept) && has_overflowed(&filter().push(&kept)));
    }
}
