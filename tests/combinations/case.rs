//! One generated history, and the commands that must give its verdict.

use std::collections::BTreeSet;
use std::fmt::Debug;

use labrys_checker::spec::{CheckSpec, NilRead};
use labrys_checker::verdict::Validity;
use labrys_checker::{Context, ModelId};
use labrys_history::{ReadOptions, read_bytes};
use labrys_seed::Seed;

use crate::common::{INVALID, UNKNOWN, USAGE};
use crate::data::{Data, Shape};
use crate::habits::{Files, Layout, Quirk};
use crate::history::{Draw, History, Keys, Operation, Outcome, Start};
use crate::table::{Detection, Subject};
use crate::user::{Complaint, Excuses, User, Words, code_of, words};
use crate::writers::Style;

/// Attempts to generate a history with the wanted verdict. After the first tenth, it need not be a
/// telling one.
const ATTEMPTS: usize = 3_000;

/// What a test has covered and found.
#[derive(Default)]
pub struct Results {
    /// The [labels](label) of the choices that were tested, each with the verdict of its history.
    pub covered: BTreeSet<(String, bool)>,
    /// The kinds of advice that were followed.
    pub followed: BTreeSet<String>,
    pub failures: Vec<String>,
}

pub fn label(dimension: &str, choice: impl Debug) -> String {
    format!("{dimension} {choice:?}")
}

pub struct Case<'s> {
    subject: &'s Subject,
    /// How to generate this case again.
    origin: String,
    draw: Draw,
    pub history: History,
    results: &'s mut Results,
}

fn draw(subject: &Subject, start: Start, is_valid: bool, seed: Seed) -> Draw {
    let mut draw = Draw {
        rng: seed.rng(),
        is_valid,
        start,
        keys: Keys::None,
        key_shape: Shape::Integer,
        value_shape: Shape::Integer,
        has_failures: false,
        has_timeouts: false,
        repeats_values: false,
        drawn: 0,
    };
    draw.keys = draw.pick(Keys::ALL);
    // Some formats can hold only integers, and no timeouts.
    if draw.chance(0.8) {
        (draw.key_shape, draw.value_shape) =
            (draw.pick(subject.key_shapes), draw.pick(subject.value_shapes));
        (draw.has_failures, draw.has_timeouts) = (draw.chance(0.6), draw.chance(0.6));
    }
    draw.repeats_values = draw.chance(0.5);
    draw
}

/// Returns whether each function succeeded at least once, and some result shows an update.
fn is_complete(history: &History) -> bool {
    let operations = &history.operations;
    let has_succeeded =
        |f| operations.iter().any(|operation| operation.call.f == f && operation.outcome.is_ok());
    operations.iter().all(|operation| has_succeeded(operation.call.f)) && history.shows_update
}

/// Returns whether two keys use one lease, as they may with that of the initial state. Labrys
/// refuses such a history.
fn has_shared_lease(history: &History) -> bool {
    let calls = history.operations.iter().map(|operation| &operation.call);
    let uses = calls.filter(|call| !matches!(call.f, "grant" | "read"));
    let uses: Vec<_> = uses
        .map(|call| (call.argument.items().first().unwrap_or(&call.argument), &call.key))
        .collect();
    uses.iter().any(|(lease, key)| uses.iter().any(|(same, other)| lease == same && key != other))
}

/// Makes each read of an absent key fail with `not-found`, which means the same.
fn report_absence_as_error(history: &mut History) {
    for operation in &mut history.operations {
        if matches!(operation.call.f, "read" | "get") && operation.outcome == Outcome::of(Data::Nil)
        {
            operation.outcome = Outcome::NOT_FOUND;
            // The oracle does not know this spelling.
            history.oracle = None;
        }
    }
}

/// Returns the exit code of `labrys check` for a file with `text`.
pub fn exit_code(text: &str, spec: &CheckSpec) -> i32 {
    let Ok(read) = read_bytes(text.as_bytes(), "history", &spec.read) else { return USAGE };
    let verdict = labrys_import::check(&read.history.timed_from_start(), spec, &Context::default());
    verdict.map_or(USAGE, |verdict| match verdict.validity {
        Validity::Valid => 0,
        Validity::Invalid => INVALID,
        Validity::Unknown(_) => UNKNOWN,
    })
}

impl<'s> Case<'s> {
    /// Generates a history with the given verdict, or records a failure.
    pub fn generate(
        subject: &'s Subject,
        (start, is_valid): (Start, bool),
        seed: Seed,
        origin: String,
        results: &'s mut Results,
    ) -> Option<Case<'s>> {
        for attempt in 0..ATTEMPTS {
            // Some choices admit no history with this verdict, so they change now and then.
            let mut draw = draw(subject, start, is_valid, seed.fork_index((attempt / 100) as u64));
            draw.rng = seed.fork("history").fork_index(attempt as u64).rng();
            let Some(mut history) = (subject.generate)(&mut draw) else { continue };
            if history.is_valid != is_valid || !is_complete(&history) {
                continue;
            }
            if subject.model == ModelId::Lease && has_shared_lease(&history) {
                continue;
            }
            // Only the first attempts insist on a telling history.
            if !history.is_telling && attempt <= ATTEMPTS / 10 {
                continue;
            }
            if draw.chance(0.3) {
                report_absence_as_error(&mut history);
            }
            return Some(Case { subject, origin, draw, history, results });
        }
        let failure = format!(
            "FAILED {origin}: the generator found no history with the start {start:?} and \
             validity {is_valid}\n"
        );
        results.failures.push(failure);
        None
    }

    fn cover(&mut self, dimension: &str, choice: impl Debug) {
        self.results.covered.insert((label(dimension, choice), self.history.is_valid));
    }

    fn any(&self, has: impl Fn(&Operation) -> bool) -> bool {
        self.history.operations.iter().any(has)
    }

    fn has_keys(&self) -> bool {
        self.any(|operation| operation.call.key.is_some())
    }

    /// Returns the styles that can hold the history.
    pub fn styles(&self) -> Vec<Style> {
        let can_hold = |style: &Style| {
            style.can_hold(&self.history) && (self.draw.start.is_empty() || !style.is_by_session())
        };
        Style::all().filter(can_hold).collect()
    }

    fn model_option(&self) -> Words {
        words(&["--model", self.subject.model.name()])
    }

    fn level_option(&self) -> Words {
        self.subject.level.map(|level| words(&["--consistency", level])).unwrap_or_default()
    }

    /// Returns the `--initial` that is true of this history, in the notation of the file.
    fn initial_option(&self, style: Style) -> Words {
        let value = match self.draw.start {
            Start::Empty | Start::Unstated => "nil".to_owned(),
            Start::Given if style.is_jepsen() => self.history.initial.edn(),
            Start::Given => self.history.initial.without_keywords().edn(),
            Start::Unknown | Start::Forgotten => "unknown".to_owned(),
        };
        words(&["--initial", &value])
    }

    pub fn expected_code(&self, style: Style) -> i32 {
        if self.subject.needs_times && !style.has_times() {
            USAGE
        } else {
            code_of(self.history.is_valid)
        }
    }

    /// Gives `files` to a user. If the user complains, keeps them and records the failure.
    fn try_with(&mut self, files: &Files, act: impl FnOnce(&mut User) -> Result<(), Complaint>) {
        let mut user = User::with(files);
        let result = act(&mut user);
        self.results.followed.append(&mut user.followed);
        let Err(complaint) = result else { return };
        let is_named = |path: &String| complaint.contains(path.split('/').next().unwrap());
        let texts = files.iter().filter(|(path, _)| is_named(path));
        let texts = texts.filter_map(|(path, content)| {
            Some(format!("--- {path}\n{}", str::from_utf8(content).ok()?))
        });
        let origin = &self.origin;
        let texts = texts.collect::<String>();
        let directory = user.directory.keep();
        self.results
            .failures
            .push(format!("FAILED {origin}: {complaint}in {}\n{texts}", directory.display()));
    }

    fn cover_history(&mut self) {
        let Draw { start, keys, key_shape, value_shape, .. } = self.draw;
        self.cover("subject", self.subject.name());
        self.cover("start", start);
        self.cover("keys", keys);
        self.cover("values", value_shape);
        if self.has_keys() {
            self.cover("key shape", key_shape);
        }
        for outcome in [Outcome::Failed, Outcome::Unknown, Outcome::NOT_FOUND] {
            if self.any(|operation| operation.outcome == outcome) {
                self.cover("outcome", outcome);
            }
        }
    }

    /// Returns options that leave nothing open.
    pub fn spec(&self, style: Style) -> CheckSpec {
        let has_pairs = self.has_keys() && style.has_keys_in_values();
        CheckSpec {
            model: Some(self.subject.model.name().to_owned()),
            consistency: self.subject.level.map(str::to_owned),
            initial: self.initial_option(style).pop(),
            nil_read: Some(NilRead::Absent),
            finished: Some(true),
            read: ReadOptions {
                independent: Some(has_pairs),
                model_fields: self.subject.model.declaration().fields,
                ..ReadOptions::default()
            },
            ..CheckSpec::default()
        }
    }

    /// Writes the history in every style that can hold it, and checks it with options that leave
    /// nothing open. This calls the functions that `labrys check` calls, because starting the
    /// program takes twenty times as long as the check.
    pub fn check_in_every_style(&mut self) {
        self.cover_history();
        for style in self.styles() {
            self.cover("style", style);
            let spec = self.spec(style);
            let path = format!("{style:?}.{}", style.extension());
            let text = style.text(&style.records(&self.history.operations));
            let code = self.expected_code(style);
            if exit_code(&text, &spec) != code {
                let arguments =
                    shlex::split(&format!("{path} {}", spec.arguments().join(" "))).unwrap();
                return self.try_with(&Files::from([(path, text.into())]), |user| {
                    let answer = user.check(arguments);
                    answer.expect_code(code)?;
                    Err(answer.complaint("the command is right, but the library is not"))
                });
            }
        }
    }

    /// Chooses a style together with a quirk or a layout that suits it.
    fn habits(&mut self) -> (Style, Layout, Option<Quirk>) {
        let mut styles = self.styles();
        styles.retain(|style| self.expected_code(*style) != USAGE);
        loop {
            let (layout, quirk) = if self.draw.chance(0.4) {
                (Layout::File, Some(self.draw.pick(Quirk::ALL)))
            } else {
                (self.draw.pick(Layout::ALL), None)
            };
            let suits = |style: &Style| {
                layout.suits(*style) && quirk.is_none_or(|quirk| quirk.suits(*style, &self.history))
            };
            let suitable: Vec<Style> = styles.iter().copied().filter(suits).collect();
            if !suitable.is_empty() {
                return (self.draw.pick(&suitable), layout, quirk);
            }
        }
    }

    /// Writes the history with some habit, checks it with few options, and follows Labrys's advice
    /// to the verdict.
    pub fn check_as_a_user_has_it(&mut self) {
        let (style, layout, quirk) = self.habits();
        let records = style.records(&self.history.operations);
        let (files, mut arguments) = layout
            .files(style, &quirk.into_iter().fold(records, |records, quirk| quirk.apply(records)));
        self.cover("layout", layout);
        self.cover("quirk", quirk);
        let mut excuses = Excuses::default();
        for remedy in quirk.into_iter().flat_map(Quirk::remedies) {
            excuses.readings.push(words(remedy));
            excuses.refusals.push(words(remedy));
        }
        arguments.extend(self.level_option());
        // Nothing else in these histories shows that their last reads are final.
        if matches!(
            self.subject.model,
            ModelId::SetFull | ModelId::RecordAppend | ModelId::TotalQueue
        ) {
            arguments.push("--finished".to_owned());
        }
        self.state_model(&mut arguments, &mut excuses);
        self.state_initial(style, &mut arguments, &mut excuses);
        self.state_keys(style, &mut arguments, &mut excuses);
        if layout.has_parts() {
            excuses.readings.push(words(&["--order-by", "time"]));
            let is_stated = layout == Layout::Rotated || self.draw.chance(0.5);
            let options = words(&["--files", "joined"]);
            if is_stated {
                arguments.extend(options);
            } else {
                excuses.refusals.push(options);
            }
        }
        let code = self.expected_code(style);
        self.try_with(&files, |user| user.obtain_verdict(arguments, excuses, code));
    }

    /// Names the model, or leaves it to detection if the table allows that.
    fn state_model(&mut self, arguments: &mut Words, excuses: &mut Excuses) {
        let has = |functions: &[&str]| {
            functions.iter().all(|f| self.any(|operation| operation.call.f == *f))
        };
        let is_detected = match self.subject.detection {
            Detection::By(functions) | Detection::Proposed(functions) => has(functions),
            Detection::Never => false,
        } && self.draw.chance(0.6);
        self.cover("detected", is_detected);
        if !is_detected {
            arguments.extend(self.model_option());
        } else if matches!(self.subject.detection, Detection::Proposed(_)) {
            excuses.refusals.push(self.model_option());
        }
    }

    fn state_initial(&self, style: Style, arguments: &mut Words, excuses: &mut Excuses) {
        match self.draw.start {
            Start::Empty | Start::Given | Start::Unknown => {
                arguments.extend(self.initial_option(style))
            }
            Start::Unstated | Start::Forgotten if self.history.depends_on_initial => {
                excuses.readings.push(self.initial_option(style));
            }
            Start::Unstated | Start::Forgotten => {}
        }
        // For Knossos, a read of nil matches any state.
        let is_nil_step = |step: &Data| matches!(step.items(), [Data::Name("r"), _, Data::Nil]);
        let has_nil = |result: &Data| result.is_nil() || result.items().iter().any(is_nil_step);
        if style.is_jepsen()
            && self.any(|operation| operation.outcome.result().is_some_and(has_nil))
        {
            excuses.readings.push(words(&["--nil-read", "absent"]));
        }
    }

    fn state_keys(&mut self, style: Style, arguments: &mut Words, excuses: &mut Excuses) {
        let is_pair = |operation: &Operation| {
            // A client may choose the key of a read after invoking it.
            let is_read = ["read", "get"].contains(&operation.call.f);
            let result = if is_read || style == Style::EdnCompletions {
                operation.outcome.result()
            } else {
                None
            };
            if is_read && result.is_none() {
                return true;
            }
            let value = result.unwrap_or(&operation.call.argument);
            matches!(value.items(), [key, _] if !key.is_nil())
        };
        if self.has_keys() && style.has_keys_in_values() {
            if self.draw.chance(0.3) {
                arguments.push("--independent".to_owned());
            } else {
                excuses.readings.push(words(&["--independent"]));
                excuses.refusals.push(words(&["--independent"]));
            }
        } else if !self.has_keys() && !self.any(|operation| !is_pair(operation)) {
            excuses.readings.push(words(&["--independent=false"]));
        }
    }

    /// Checks that an `--initial` for `start` is refused.
    pub fn expect_refusal(&mut self, start: Start) {
        let initial = if start == Start::Given { "[7]" } else { "unknown" };
        let (files, paths) =
            Layout::File.files(Style::Native, &Style::Native.records(&self.history.operations));
        let arguments =
            [paths, self.model_option(), self.level_option(), words(&["--initial", initial])]
                .concat();
        self.try_with(&files, |user| {
            let answer = user.check(arguments);
            answer.expect_code(USAGE)?;
            if answer.finished.stderr.contains("initial") {
                Ok(())
            } else {
                Err(answer.complaint("the message blames something else"))
            }
        });
    }
}
