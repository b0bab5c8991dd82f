//! [`Names`]: a string interner for functions, processes and keys.
//!
//! A history has millions of events but few distinct names. Interning saves an allocation per
//! event.

use std::cell::RefCell;

use arcstr::literal;
use rustc_hash::FxHashSet;

use crate::Text;

/// Interned names.
#[derive(Debug, Default)]
pub(crate) struct Names {
    known: RefCell<FxHashSet<Text>>,
}

impl Names {
    /// Returns the shared string equal to `name`.
    pub(crate) fn intern(&self, name: &str) -> Text {
        // These need no reference counts, which are atomic.
        static COMMON: [Text; 7] = [
            literal!("ok"),
            literal!("invoke"),
            literal!("read"),
            literal!("write"),
            literal!("txn"),
            literal!("get"),
            literal!("put"),
        ];
        if let Some(common) = COMMON.iter().find(|common| *common == name) {
            return common.clone();
        }
        let mut names = self.known.borrow_mut();
        if let Some(known) = names.get(name) {
            return known.clone();
        }
        let new: Text = name.into();
        names.insert(new.clone());
        new
    }
}
