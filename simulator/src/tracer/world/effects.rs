//! [`Effects`]: the last effects of a watched run.

use std::collections::VecDeque;

use crate::probe::{Effect, MAX_EFFECTS};

#[derive(Default)]
pub struct Effects {
    pub kept: VecDeque<Effect>,
    dropped: usize,
}

impl Effects {
    /// Returns the position that the next effect will have.
    pub fn next_position(&self) -> usize {
        self.dropped + self.kept.len()
    }

    pub fn push(&mut self, effect: Effect) {
        if self.kept.len() == MAX_EFFECTS {
            self.kept.pop_front();
            self.dropped += 1;
        }
        self.kept.push_back(effect);
    }

    pub fn get_mut(&mut self, position: usize) -> Option<&mut Effect> {
        self.kept.get_mut(position.checked_sub(self.dropped)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::Object;

    #[test]
    fn the_last_effects_are_kept_at_their_positions() {
        let mut effects = Effects::default();
        for length in 0..MAX_EFFECTS + 2 {
            assert_eq!(effects.next_position(), length);
            let (at, thread, call, result, text, is_binary) = Default::default();
            effects.push(Effect {
                at,
                machine: 0.into(),
                thread,
                call,
                object: Object::Files(Vec::new()),
                result,
                length,
                text,
                is_binary,
            });
        }
        let lengths = [1, 2, MAX_EFFECTS + 1]
            .map(|position| effects.get_mut(position).map(|effect| effect.length));
        assert_eq!(lengths, [None, Some(2), Some(MAX_EFFECTS + 1)]);
    }
}
