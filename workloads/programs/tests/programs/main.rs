//! Programs as models and checkers, with real `python3` and `go`.

mod agreement;
mod behaviour;
mod speculation;
mod support;
