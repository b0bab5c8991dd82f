//! [`Wanted`]: which violation a smaller run must have.

use labrys_checker::violation::ViolationId;

use super::Failed;

pub(super) struct Wanted {
    /// The checker or anomaly that the user asked to preserve.
    name: Option<String>,
    /// The violation to preserve, once a run has shown it.
    preserved: Option<ViolationId>,
    /// Whether a later run has had that violation, or one that differs only in its anomaly.
    has_seen_alike: bool,
}

impl Wanted {
    pub fn new(name: Option<String>) -> Wanted {
        Wanted { name, preserved: None, has_seen_alike: false }
    }

    pub fn preserved(&self) -> Option<&ViolationId> {
        self.preserved.as_ref()
    }

    /// Returns the violation to preserve, if it is among `violations`. The first one that matches
    /// the user's name is preserved from then on. If the user named only a checker, the anomaly may
    /// change, but different crashes never match.
    pub fn choose(&mut self, violations: Vec<Failed>) -> Option<Failed> {
        if let Some(preserved) = &self.preserved {
            self.has_seen_alike |=
                violations.iter().any(|failed| failed.violation.id.is_alike(preserved));
        }
        let is_wanted = |id: &ViolationId| match (&self.preserved, &self.name) {
            (None, None) => true,
            (None, Some(name)) => id.is_called(name),
            (Some(preserved), None) => id == preserved,
            (Some(preserved), Some(name)) => id.is_called(name) && id.is_alike(preserved),
        };
        let failed = violations.into_iter().find(|failed| is_wanted(&failed.violation.id))?;
        self.preserved.get_or_insert_with(|| failed.violation.id.clone());
        Some(failed)
    }

    /// Accepts any anomaly of the preserved violation's checker from now on, and returns that
    /// violation. Returns `None`, and changes nothing, if that would not help or is not allowed.
    pub fn widen(&mut self) -> Option<&ViolationId> {
        // The user has said what counts.
        if self.name.is_some() {
            return None;
        }
        // No run has had another anomaly either.
        if !self.has_seen_alike {
            return None;
        }
        let preserved = self.preserved.as_ref()?;
        self.name = Some(preserved.checker.clone());
        Some(preserved)
    }
}
