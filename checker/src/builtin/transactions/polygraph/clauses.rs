//! The Boolean half of the [polygraph solver](super): an assignment trail, unit propagation with
//! two watched literals, and first-UIP clause learning (Eén and Sörensson, "An extensible
//! SAT-solver", SAT 2003).
//!
//! Variables are created on demand, and the caller makes all decisions.

use std::mem::take;
use std::ops::Not;

/// A variable or its negation: twice the variable, plus one if negated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Literal(u32);

impl Literal {
    pub fn variable(self) -> usize {
        self.0 as usize / 2
    }

    pub fn is_negated(self) -> bool {
        self.0 % 2 == 1
    }
}

impl Not for Literal {
    type Output = Literal;

    fn not(self) -> Literal {
        Literal(self.0 ^ 1)
    }
}

#[derive(Clone, Copy)]
struct Assignment {
    /// The literal that is true.
    literal: Literal,
    level: usize,
    /// The clause that implied it; `None` for a decision.
    reason: Option<usize>,
}

/// Learned clauses and a partial assignment.
#[derive(Default)]
pub(super) struct Clauses {
    /// The first two literals of each clause are watched.
    clauses: Vec<Vec<Literal>>,
    /// Total length of the clauses.
    literals: usize,
    /// The clauses that watch each literal.
    watches: Vec<Vec<usize>>,
    /// Indexed by variable.
    assignments: Vec<Option<Assignment>>,
    /// The true literals, in order of assignment.
    trail: Vec<Literal>,
    /// The position in `trail` of each decision.
    decisions: Vec<usize>,
}

impl Clauses {
    /// Creates a variable and returns its positive literal.
    pub fn new_variable(&mut self) -> Literal {
        self.assignments.push(None);
        self.watches.extend([Vec::new(), Vec::new()]);
        Literal(self.watches.len() as u32 - 2)
    }

    /// Returns the true literals in order of assignment.
    pub fn trail(&self) -> &[Literal] {
        &self.trail
    }

    /// Returns whether any decision is in force. If not, the trail holds in every solution.
    pub fn has_decisions(&self) -> bool {
        !self.decisions.is_empty()
    }

    /// Returns the approximate heap size.
    pub fn bytes(&self) -> usize {
        let per_variable = size_of::<Option<Assignment>>() + 2 * size_of::<Vec<usize>>();
        let per_clause = size_of::<Vec<Literal>>() + 2 * size_of::<usize>();
        self.assignments.len() * per_variable
            + self.clauses.len() * per_clause
            + self.literals * size_of::<Literal>()
    }

    /// Assigns an unassigned literal at a new decision level.
    pub fn decide(&mut self, literal: Literal) {
        self.decisions.push(self.trail.len());
        self.assign(literal, None);
    }

    fn assign(&mut self, literal: Literal, reason: Option<usize>) {
        let assignment = Assignment { literal, level: self.decisions.len(), reason };
        let previous = self.assignments[literal.variable()].replace(assignment);
        assert!(previous.is_none(), "a variable is assigned twice");
        self.trail.push(literal);
    }

    fn is_true(&self, literal: Literal) -> bool {
        self.assignments[literal.variable()].is_some_and(|assignment| assignment.literal == literal)
    }

    fn level(&self, literal: Literal) -> usize {
        self.assignments[literal.variable()].map_or(0, |assignment| assignment.level)
    }

    /// Assigns the literals that become unit now that `literal` is true.
    ///
    /// # Errors
    /// Returns a clause whose literals are all false.
    pub fn propagate(&mut self, literal: Literal) -> Result<(), Vec<Literal>> {
        let falsified = !literal;
        let mut watching = take(&mut self.watches[falsified.0 as usize]);
        let mut conflict = None;
        watching.retain(|&index| {
            if self.clauses[index][0] == falsified {
                self.clauses[index].swap(0, 1);
            }
            let clause = &self.clauses[index];
            let other = clause[0];
            if conflict.is_some() || self.is_true(other) {
                return true;
            }
            if let Some(free) = (2..clause.len()).find(|position| !self.is_true(!clause[*position]))
            {
                self.watches[clause[free].0 as usize].push(index);
                self.clauses[index].swap(1, free);
                return false;
            }
            if self.is_true(!other) {
                conflict = Some(clause.clone());
            } else {
                self.assign(other, Some(index));
            }
            true
        });
        self.watches[falsified.0 as usize] = watching;
        conflict.map_or(Ok(()), Err)
    }

    /// Learns a clause from `conflict`, backjumps, and assigns the literal that the clause implies,
    /// which is then last on the trail. All literals of `conflict` must be false, and at least one
    /// must have been assigned at the current decision level. That level must not be 0.
    pub fn learn(&mut self, conflict: &[Literal]) {
        let mut learned = self.analyze(conflict);
        learned[1..].sort_by_key(|literal| std::cmp::Reverse(self.level(*literal)));
        let level = learned.get(1).map_or(0, |literal| self.level(*literal));
        for literal in self.trail.drain(self.decisions[level]..) {
            self.assignments[literal.variable()] = None;
        }
        self.decisions.truncate(level);
        let index = self.clauses.len();
        self.assign(learned[0], Some(index));
        if let [first, second, ..] = learned[..] {
            self.watches[first.0 as usize].push(index);
            self.watches[second.0 as usize].push(index);
        }
        self.literals += learned.len();
        self.clauses.push(learned);
    }

    /// Resolves `conflict` until one literal of the current level remains, and returns the clause
    /// with that literal first.
    fn analyze(&self, conflict: &[Literal]) -> Vec<Literal> {
        let mut seen = rustc_hash::FxHashSet::default();
        let mut learned = Vec::new();
        let mut unresolved = 0;
        let mut clause = conflict;
        let mut trail = self.trail.iter().rev();
        loop {
            for &literal in clause.iter().filter(|literal| seen.insert(literal.variable())) {
                match self.level(literal) {
                    0 => {}
                    level if level == self.decisions.len() => unresolved += 1,
                    _ => learned.push(literal),
                }
            }
            let latest = *trail
                .find(|literal| seen.contains(&literal.variable()))
                .expect("a literal of this level");
            unresolved -= 1;
            if unresolved == 0 {
                learned.insert(0, !latest);
                return learned;
            }
            let reason =
                self.assignments[latest.variable()].and_then(|assignment| assignment.reason);
            clause =
                &self.clauses[reason.expect("only the first literal of a level is a decision")];
        }
    }
}
