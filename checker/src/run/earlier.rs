//! Carries the measurements of a long run from one part to the next.

use labrys_history::History;

use super::availability::Service;
use super::coverage;
use super::invariants::outcomes;
use crate::types::earlier::Earlier;

impl Earlier {
    /// Returns what a part needs unless it is the last. It lacks the faults of old outages.
    #[must_use]
    pub fn without_outages(&self) -> Earlier {
        Earlier { outages: Vec::new(), ..self.clone() }
    }

    /// Returns what the part after `part` needs, given that this is what `part` has needed.
    #[must_use]
    pub fn after(&self, part: &History) -> Earlier {
        let service = Service::of(part, &part.operations(), Some(self));
        Earlier {
            coverage: coverage::of_part(part, Some(self)),
            outages: service.notable_outages(),
            last_attempts: service.last_attempts(),
            first_attempt_ns: service.first_attempt_ns,
            outcomes: outcomes(part, Some(self)),
        }
    }
}
