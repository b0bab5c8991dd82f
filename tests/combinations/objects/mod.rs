//! Reference implementations of the linearizable models, written from their documentation.

pub mod collections;
pub mod locks;
pub mod maps;
pub mod registers;

use std::collections::BTreeSet;

use crate::data::Data;
use crate::history::Operation;

/// Returns the results of the operations with the function `f`.
fn results<'o>(operations: &[&'o Operation], f: &str) -> Vec<&'o Data> {
    let of_function = operations.iter().filter(|operation| operation.call.f == f);
    of_function.filter_map(|operation| operation.outcome.result()).collect()
}

/// Returns the values that a register may have held before `operations`: nil, each value that they
/// read or expect, and one that they do not mention.
fn register_values(operations: &[&Operation]) -> BTreeSet<Data> {
    let swaps = operations.iter().filter(|operation| operation.call.f == "cas");
    let expected = swaps.map(|operation| &operation.call.argument.items()[0]);
    let read = results(operations, "read").into_iter().chain(results(operations, "get"));
    read.chain(expected).cloned().chain([Data::Nil, Data::text("other")]).collect()
}

/// Returns every way to choose one element from each set.
fn product<T: Clone>(sets: impl IntoIterator<Item = impl IntoIterator<Item = T>>) -> Vec<Vec<T>> {
    sets.into_iter().fold(vec![Vec::new()], |chosen, set| {
        let extend =
            |next: T| chosen.iter().map(move |some| [some.clone(), vec![next.clone()]].concat());
        set.into_iter().flat_map(extend).collect()
    })
}

/// Returns every subset of `elements`, beginning with the empty one.
pub fn subsets<T: Clone>(elements: impl IntoIterator<Item = T>) -> Vec<Vec<T>> {
    let choices = product(elements.into_iter().map(|element| [None, Some(element)]));
    choices.into_iter().map(|chosen| chosen.into_iter().flatten().collect()).collect()
}
