//! [`Mention`]: the parts of a call's arguments and result, without their meaning.

use std::hash::{Hash, Hasher};

/// A part of a call.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Mention {
    /// Something that tells kinds of calls apart and is no value, such as the function.
    Tag(u64),
    Number(i128),
    Text(Box<[u8]>),
}

impl Mention {
    /// Returns the parts that `call` feeds to a hasher, so that a Rust type needs no further trait.
    pub fn all_in(call: &impl Hash) -> Vec<Mention> {
        let mut recorder = Recorder::default();
        call.hash(&mut recorder);
        recorder.mentions
    }
}

#[derive(Default)]
struct Recorder {
    mentions: Vec<Mention>,
    /// Whether the last part was a `usize`, and so perhaps the length of a slice.
    is_after_length: bool,
}

impl Recorder {
    fn push(&mut self, mention: Mention) {
        self.mentions.push(mention);
        self.is_after_length = false;
    }

    /// Returns the size of an element, if `bytes` look like a slice of integers after its length.
    fn element_size(&self, bytes: &[u8]) -> Option<usize> {
        let (true, Some(&Mention::Number(length))) = (self.is_after_length, self.mentions.last())
        else {
            return None;
        };
        [2, 4, 8].into_iter().find(|&size| length * size as i128 == bytes.len() as i128)
    }
}

/// Implements methods of [`Hasher`] that take an integer.
macro_rules! numbers {
    ($($method:ident: $type:ty),*) => {
        $(fn $method(&mut self, number: $type) {
            self.push(Mention::Number(number as i128));
        })*
    };
}

impl Hasher for Recorder {
    fn finish(&self) -> u64 {
        0
    }

    fn write(&mut self, bytes: &[u8]) {
        let Some(size) = self.element_size(bytes) else {
            return self.push(Mention::Text(bytes.into()));
        };
        self.mentions.pop();
        self.push(Mention::Tag(0));
        for element in bytes.chunks(size) {
            let number = element.iter().rev().fold(0, |high, &low| high << 8 | i128::from(low));
            self.push(Mention::Number(number));
        }
    }

    fn write_u8(&mut self, number: u8) {
        let ends_a_string =
            number == 0xff && matches!(self.mentions.last(), Some(Mention::Text(_)));
        if !ends_a_string {
            self.push(Mention::Number(number.into()));
        }
    }

    fn write_usize(&mut self, number: usize) {
        self.push(Mention::Number(number as i128));
        self.is_after_length = true;
    }

    /// This is how the variant of an enum is hashed.
    fn write_isize(&mut self, variant: isize) {
        self.push(Mention::Tag(variant as u64));
    }

    numbers!(write_u16: u16, write_u32: u32, write_u64: u64, write_u128: u128);
    // By default, a signed integer is written as its unsigned bits, like an element of a slice.
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_values_of_a_rust_type_are_found_through_its_hash() {
        let call = (Some(7_u64), "ab", vec![7_u32, 9]);
        let (number, text) = (Mention::Number, Mention::Text(b"ab"[..].into()));
        let expected = [Mention::Tag(1), number(7), text, Mention::Tag(0), number(7), number(9)];
        assert_eq!(Mention::all_in(&call), expected);
    }
}
