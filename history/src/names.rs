//! [`Names`]: an interner for functions, processes and keys, and for the short vectors in values.
//!
//! A history has millions of events but few distinct names. Interning saves an allocation per
//! event.

use std::cell::RefCell;
use std::hash::Hasher as _;

use arcstr::literal;
use rustc_hash::{FxHashSet, FxHasher};
use smallvec::SmallVec;

use crate::{Items, Text, Value};

/// The number of vectors that are remembered: enough for a few hundred transactions, and small
/// enough to fit in the CPU cache.
const RECENT_VECTORS: usize = 1 << 11;

/// The elements of a vector while it is parsed. Few have more, so they need no allocation of their
/// own. Elle retires a key after 32 appends by default.
pub(crate) type OpenVector = SmallVec<Value, 32>;

/// Interned names, and recent vectors.
#[derive(Debug, Default)]
pub(crate) struct Names {
    known: RefCell<FxHashSet<Text>>,
    /// By hash. Empty until the first is added.
    recent: RefCell<Vec<Option<Items<Value>>>>,
}

/// Returns the constant for a name that many histories repeat. It needs no reference count, which
/// is atomic.
#[inline]
pub(crate) fn constant(name: &str) -> Option<Text> {
    Some(match name {
        "ok" => literal!("ok"),
        "invoke" => literal!("invoke"),
        "node" => literal!("node"),
        "r" => literal!("r"),
        "w" => literal!("w"),
        "read" => literal!("read"),
        "write" => literal!("write"),
        "cas" => literal!("cas"),
        "txn" => literal!("txn"),
        "get" => literal!("get"),
        "put" => literal!("put"),
        "append" => literal!("append"),
        "add" => literal!("add"),
        "remove" => literal!("remove"),
        "contains" => literal!("contains"),
        "enqueue" => literal!("enqueue"),
        "dequeue" => literal!("dequeue"),
        _ => return None,
    })
}

impl Names {
    /// Returns the shared string equal to `name`.
    #[inline]
    pub(crate) fn intern(&self, name: &str) -> Text {
        constant(name).unwrap_or_else(|| self.intern_other(name))
    }

    fn intern_other(&self, name: &str) -> Text {
        let mut names = self.known.borrow_mut();
        if let Some(known) = names.get(name) {
            return known.clone();
        }
        let new: Text = name.into();
        names.insert(new.clone());
        new
    }

    /// Moves `elements` into a vector, or returns a recent one that is written in the same way.
    /// About half of all micro-operations, such as `["append",3,7]`, repeat a recent one.
    pub(crate) fn vector(&self, elements: &mut OpenVector) -> Items<Value> {
        let Some(hash) = shallow_hash(elements) else { return Items::of(elements.drain(..)) };
        let mut recent = self.recent.borrow_mut();
        recent.resize(RECENT_VECTORS, None);
        let slot = &mut recent[hash as usize % RECENT_VECTORS];
        match slot {
            Some(known) if are_identical(known, elements) => known.clone(),
            Some(_) | None => slot.insert(Items::of(elements.drain(..))).clone(),
        }
    }
}

/// Hashes the elements, and of a vector among them only its address. Returns `None` if one is of a
/// type that [`are_identical`] does not compare.
fn shallow_hash(elements: &[Value]) -> Option<u64> {
    let mut hasher = FxHasher::default();
    for element in elements {
        match element {
            Value::Nil => hasher.write_u64(u64::MAX),
            Value::Int(number) => hasher.write_i64(*number),
            Value::String(text) | Value::Keyword(text) => hasher.write(text.as_bytes()),
            Value::Vector(inner) => hasher.write_usize(inner.as_ptr().addr()),
            _ => return None,
        }
    }
    Some(hasher.finish())
}

/// Returns true only if the lists cannot be told apart. Equality is not enough: 1 equals 1.0.
fn are_identical(one: &[Value], other: &[Value]) -> bool {
    let is_identical = |pair| match pair {
        (&Value::Nil, &Value::Nil) => true,
        (Value::Int(one), Value::Int(other)) => one == other,
        (Value::String(one), Value::String(other))
        | (Value::Keyword(one), Value::Keyword(other)) => one == other,
        (Value::Vector(one), Value::Vector(other)) => std::ptr::eq(&**one, &**other),
        _ => false,
    };
    one.len() == other.len() && one.iter().zip(other).all(is_identical)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::parse_value;

    #[test]
    fn vectors_are_shared_only_if_they_are_written_alike() {
        let names = Names::default();
        for number in 0..2 * RECENT_VECTORS {
            let text = format!(r#"[["r",{number},[1]],["r",{number},[1.0]],["r",{number},[1]]]"#);
            let value = parse_value(&text, &names).unwrap();
            assert_eq!(serde_json::to_string(&value).unwrap(), text);
        }
        let twice = parse_value("[[1,null],[1,null]]", &names).unwrap();
        let [first, second] = twice.as_sequence().unwrap() else { panic!("{twice}") };
        assert!(std::ptr::eq(first.as_sequence().unwrap(), second.as_sequence().unwrap()));
    }
}
