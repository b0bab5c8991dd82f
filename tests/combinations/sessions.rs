//! Histories of single reads and writes, each with a planted anomaly whose effect on every session
//! guarantee is known.

use labrys_checker::transactions::sessions::Guarantee;

use crate::data::Data;
use crate::history::{Call, Draw, History, Keys, Outcome, Timeline};

#[derive(Clone, Copy)]
enum Anomaly {
    /// A read is stale, which every guarantee allows.
    StaleRead,
    MissedOwnWrite,
    ReadGoesBack,
    WritesOutOfOrder,
    EffectWithoutCause,
    /// Two processes see two writes in different orders.
    Divergence,
    /// Each of two processes misses the other's write.
    MutualMiss,
}

impl Anomaly {
    const ALL: &[Anomaly] = &[
        Anomaly::StaleRead,
        Anomaly::MissedOwnWrite,
        Anomaly::ReadGoesBack,
        Anomaly::WritesOutOfOrder,
        Anomaly::EffectWithoutCause,
        Anomaly::Divergence,
        Anomaly::MutualMiss,
    ];

    /// Returns the operations as process, function, key and value. The value 0 is the initial one.
    /// Every key is read in that state, so no other initial state explains the anomaly.
    fn script(self) -> &'static str {
        match self {
            Anomaly::StaleRead => "0wx1 1rx0 1rx1",
            Anomaly::MissedOwnWrite => "0wx1 0rx0 1rx1",
            Anomaly::ReadGoesBack => "0wx1 1rx1 1rx0",
            Anomaly::WritesOutOfOrder => "2ry0 0wx1 0wy2 1ry2 1rx0",
            Anomaly::EffectWithoutCause => "0ry0 0wx1 1rx1 1wy2 2ry2 2rx0",
            Anomaly::Divergence => "2rx0 0wx1 1wx2 2rx1 2rx2 3rx2 3rx1",
            Anomaly::MutualMiss => "0wx1 1wy2 0ry0 1rx0 2rx1",
        }
    }

    fn violates(self, guarantee: Guarantee) -> bool {
        use Anomaly::{
            Divergence, EffectWithoutCause, MissedOwnWrite, ReadGoesBack, StaleRead,
            WritesOutOfOrder,
        };
        match guarantee {
            Guarantee::MonotonicReads => matches!(self, ReadGoesBack),
            Guarantee::ReadYourWrites => matches!(self, MissedOwnWrite),
            Guarantee::MonotonicWrites => matches!(self, ReadGoesBack | WritesOutOfOrder),
            Guarantee::WritesFollowReads => matches!(self, ReadGoesBack | EffectWithoutCause),
            Guarantee::Pram => matches!(self, ReadGoesBack | MissedOwnWrite | WritesOutOfOrder),
            Guarantee::Causal => {
                self.violates(Guarantee::Pram) || matches!(self, EffectWithoutCause)
            }
            Guarantee::CausalConvergence => {
                self.violates(Guarantee::Causal) || matches!(self, Divergence)
            }
            Guarantee::Sequential => !matches!(self, StaleRead),
        }
    }
}

/// Generates a history for a session guarantee.
pub fn generate(guarantee: Guarantee, draw: &mut Draw) -> Option<History> {
    let anomaly = draw.pick(Anomaly::ALL);
    if anomaly.script().contains('y') && draw.keys != Keys::Many {
        return None;
    }
    let keys = draw.objects();
    let values = draw.value_shape;
    let is_empty = draw.start.is_empty();
    let old = |key: usize| if is_empty { Data::Nil } else { values.value(90 + key) };
    let mut timeline = Timeline::default();
    for (position, word) in anomaly.script().split(' ').enumerate() {
        let &[process, f, key, value] = word.as_bytes() else {
            panic!("{word} is not an operation")
        };
        let [process, key, value] = [process - b'0', key - b'x', value - b'0'].map(usize::from);
        let value = if value == 0 { old(key) } else { values.value(value) };
        let (call, outcome) = if f == b'w' {
            (Call::new("write", value), Outcome::DONE)
        } else {
            (Call::new("read", Data::Nil), Outcome::of(value))
        };
        timeline.push_last(process, call.on(keys[key].clone()), outcome);
        // No read returns this value, so the write changes nothing.
        if let Some(mishap) = draw.mishap() {
            let call = Call::new("write", values.value(10 + position)).on(draw.pick(&keys));
            timeline.push_last(10 + position, call, mishap);
        }
    }
    let by_key = keys.iter().flatten().enumerate().map(|(number, key)| (key.clone(), old(number)));
    let is_valid = !anomaly.violates(guarantee);
    Some(History {
        operations: timeline.operations,
        initial: if draw.keys == Keys::None { old(0) } else { Data::Map(by_key.collect()) },
        is_valid,
        depends_on_initial: is_valid && !is_empty,
        shows_update: true,
        needs_real_time: false,
        is_telling: true,
        oracle: None,
    })
}
