//! Accounts, and transfers between them.
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `transfer {:from a, :to b, :amount n}` | `ok` | moves `n` from `a` to `b` |
//! | `transfer` | `fail` | no effect |
//! | `transfer` | `info` | may take effect at any later time |
//! | `read` | `ok {a balance, b balance, …}` | an atomic snapshot; other accounts have 0 |
//! | `read` | `ok [balance …]` | the same, for the accounts 0, 1, … |
//! | `read` | `fail`, `info` | ignored |
//!
//! Accounts are compared as text: `0`, `"0"` and `:0` are the same account. The initial value is a
//! map of balances, in which missing accounts have 0. Without an initial value, the state tracks
//! each account's net change until a read reveals its balance.
//!
//! The `bank` checker is weaker: it requires only a constant total.

use std::collections::BTreeMap;

use labrys_history::{Operation, Text, Value};

use super::register::REGISTER;
use super::{ModelChoiceError, shape};
use crate::builtin::declaration::{
    Argument, Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Levels,
    Property, Returns, Texts, Time,
};
use crate::linearizable::Linearizable;
use crate::types::anomaly::Anomaly;
use crate::types::initial::Candidates;
use crate::types::model::{Meaning, Model, ModelError};

pub(crate) static ACCOUNTS: Declaration = Declaration {
    name: "accounts",
    description: "balances: transfer {:from a, :to b, :amount n}, read; --initial BALANCES \
        (default: taken from the first read)",
    functions: &[
        Function::new(
            &["transfer"],
            Argument::Fields(&["from", "to", "amount"]),
            Returns::Acknowledgement,
        ),
        Function::query(&["read"]),
    ],
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::MapOrObserved("the first read shows the right total"),
    // From nil, the model takes the balances from the reads.
    inference: Inference::Candidates {
        candidates: |_| Candidates::all([]),
        is_plausible: |_, _| false,
        open: None,
    },
    time: Time::Order,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::IfItFits {
        only_if: |operations| !has_many_unknown(operations),
        yields_to: &[&REGISTER],
    },
    property: Property::Linearizable {
        start: |initial| Accounts::with_initial(initial).map(Linearizable::new),
        levels: Levels::None,
    },
    not_checked: &[],
};

/// The search can place an indeterminate transfer between any two reads, so it cannot decide
/// histories with many more indeterminate transfers than this.
const MAX_INDETERMINATE: usize = 10;

/// Returns whether the history has too many indeterminate transfers for the search.
fn has_many_unknown(operations: &[Operation]) -> bool {
    let is_unknown = |operation: &&Operation| operation.f() == "transfer" && operation.is_unknown();
    operations.iter().filter(is_unknown).count() > MAX_INDETERMINATE
}

/// A call on accounts, with its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AccountsCall {
    Transfer { from: Text, to: Text, amount: i64 },
    Read(Vec<(Text, i64)>),
}

/// The balance of an account. Sums of 64-bit amounts cannot overflow 128 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Balance {
    Known(i128),
    /// The initial balance is unknown; this is the net change since the start.
    Changed(i128),
}

impl Balance {
    fn plus(self, amount: i128) -> Balance {
        match self {
            Balance::Known(balance) => Balance::Known(balance + amount),
            Balance::Changed(change) => Balance::Changed(change + amount),
        }
    }
}

/// The balances that differ from [`Accounts::default_balance`].
type Balances = BTreeMap<Text, Balance>;

/// The model `accounts`.
#[derive(Clone, Debug)]
pub struct Accounts {
    /// `None` if the initial balances are unknown.
    initial: Option<Vec<(Text, i64)>>,
}

impl Accounts {
    /// Parses `--initial`. A total and the option `negative-balances` are meant for the `bank`
    /// checker. If `initial` has either, this model treats the initial balances as unknown.
    pub fn with_initial(initial: &Value) -> Result<Accounts, ModelChoiceError> {
        let is_option = |name: &str| initial.get(name).is_some();
        if matches!(initial, Value::Nil | Value::Int(_))
            || is_option("total")
            || is_option("negative-balances")
        {
            return Ok(Accounts { initial: None });
        }
        match balances(initial) {
            Some(balances) => Ok(Accounts { initial: Some(balances) }),
            None => Err(ACCOUNTS.wrong_initial("the balances {0 50, 1 50}", initial)),
        }
    }

    /// Returns the balance of accounts that are absent from the state.
    fn default_balance(&self) -> Balance {
        if self.initial.is_some() { Balance::Known(0) } else { Balance::Changed(0) }
    }

    fn balance(&self, state: &Balances, account: &Text) -> Balance {
        state.get(account).copied().unwrap_or_else(|| self.default_balance())
    }

    fn set(&self, state: &mut Balances, account: &Text, balance: Balance) {
        if balance == self.default_balance() {
            state.remove(account);
        } else {
            state.insert(account.clone(), balance);
        }
    }
}

pub(crate) fn account(name: &Value) -> Text {
    name.as_text().map_or_else(|| name.to_string().into(), Text::from)
}

/// Returns the accounts and their balances in a map, or in a vector indexed by account. Nil has no
/// accounts.
fn entries(accounts: &Value) -> Option<Vec<(Text, &Value)>> {
    match accounts {
        Value::Map(entries) => {
            Some(entries.iter().map(|(name, balance)| (account(name), balance)).collect())
        }
        Value::Nil => Some(Vec::new()),
        _ => Some(
            accounts
                .as_sequence()?
                .iter()
                .enumerate()
                .map(|(name, balance)| (name.to_string().into(), balance))
                .collect(),
        ),
    }
}

/// Returns the balances; nil counts as 0.
pub(crate) fn balances(accounts: &Value) -> Option<Vec<(Text, i64)>> {
    let balance = |(name, balance): (Text, &Value)| {
        Some((name, if balance.is_nil() { 0 } else { balance.as_int()? }))
    };
    entries(accounts)?.into_iter().map(balance).collect()
}

/// Returns the accounts whose balance is nil.
pub(crate) fn without_balance(accounts: &Value) -> Vec<Text> {
    entries(accounts)
        .into_iter()
        .flatten()
        .filter(|(_, balance)| balance.is_nil())
        .map(|(name, _)| name)
        .collect()
}

/// Returns the balances of a read, followed by 0 for each account of `state` that the read lacks.
fn with_missing<'a>(
    read: &'a [(Text, i64)],
    state: &'a Balances,
) -> impl Iterator<Item = (&'a Text, i64)> {
    let missing = state.keys().filter(|account| !read.iter().any(|(other, _)| other == *account));
    read.iter()
        .map(|(account, balance)| (account, *balance))
        .chain(missing.map(|account| (account, 0)))
}

fn transfer(argument: &Value) -> Option<AccountsCall> {
    let from = account(argument.get("from")?);
    let to = account(argument.get("to")?);
    Some(AccountsCall::Transfer { from, to, amount: argument.get("amount")?.as_int()? })
}

/// Formats balances as `{a 95, b 5}`.
fn format_balances(balances: impl Iterator<Item = String>) -> String {
    format!("{{{}}}", balances.collect::<Vec<_>>().join(", "))
}

impl Model for Accounts {
    type State = Balances;
    type Call = AccountsCall;

    fn name(&self) -> &str {
        ACCOUNTS.name
    }

    fn init(&self) -> Balances {
        let mut state = Balances::new();
        for (account, balance) in self.initial.iter().flatten() {
            self.set(&mut state, account, Balance::Known((*balance).into()));
        }
        state
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<AccountsCall>, ModelError> {
        match operation.f() {
            "transfer" => match transfer(operation.value()) {
                Some(call) => Ok(shape::of_update(operation, call)),
                None => Err(ACCOUNTS.wrong_argument(operation, "{:from 0, :to 1, :amount 5}")),
            },
            "read" => shape::of_result(&ACCOUNTS, operation, "the balances {0 50, 1 50}", |read| {
                balances(read).map(AccountsCall::Read)
            }),
            _ => Err(ACCOUNTS.unknown_function(operation)),
        }
    }

    fn step(&self, state: &Balances, call: &AccountsCall) -> Option<Balances> {
        let mut after = state.clone();
        match call {
            AccountsCall::Transfer { from, to, amount } => {
                let amount = i128::from(*amount);
                for (account, delta) in [(from, -amount), (to, amount)] {
                    let balance = self.balance(&after, account).plus(delta);
                    self.set(&mut after, account, balance);
                }
            }
            AccountsCall::Read(balances) => {
                for (account, read) in with_missing(balances, state) {
                    let read = Balance::Known(read.into());
                    let current = self.balance(&after, account);
                    if matches!(current, Balance::Known(_)) && current != read {
                        return None;
                    }
                    self.set(&mut after, account, read);
                }
            }
        }
        Some(after)
    }

    fn refusal(&self, state: &Balances, call: &AccountsCall) -> String {
        let AccountsCall::Read(balances) = call else { return String::new() };
        let wrong = with_missing(balances, state).find_map(|(account, read)| {
            match self.balance(state, account) {
                Balance::Known(current) if current != i128::from(read) => {
                    Some(format!("read {read} in account {account}, but it holds {current}"))
                }
                _ => None,
            }
        });
        wrong.unwrap_or_default()
    }

    fn anomaly(&self, state: &Balances, call: &AccountsCall) -> Option<Anomaly> {
        let AccountsCall::Read(balances) = call else { return None };
        let mut surplus = 0;
        for (account, read) in with_missing(balances, state) {
            let Balance::Known(current) = self.balance(state, account) else { return None };
            surplus += i128::from(read) - current;
        }
        (surplus != 0).then_some(Anomaly::WrongTotal)
    }

    /// If the initial balances are unknown, a read is not pure, because the state records the
    /// balances that it reveals.
    fn is_pure(&self, call: &AccountsCall) -> bool {
        self.initial.is_some() && matches!(call, AccountsCall::Read(_))
    }

    fn heap_bytes(&self, state: &Balances) -> usize {
        // B-tree nodes are at least half full.
        2 * state.len() * size_of::<(Text, Balance)>()
    }

    fn describe_call(&self, call: &AccountsCall) -> String {
        match call {
            AccountsCall::Transfer { from, to, amount } => {
                format!("transfer {amount} from {from} to {to}")
            }
            AccountsCall::Read(balances) => {
                let read = balances.iter().map(|(account, balance)| format!("{account} {balance}"));
                format!("read → {}", format_balances(read))
            }
        }
    }

    fn describe_state(&self, state: &Balances) -> String {
        let balance = |(account, balance): (&Text, &Balance)| match balance {
            Balance::Known(balance) => format!("{account} {balance}"),
            Balance::Changed(change) => format!("{account} {change:+}"),
        };
        format!("accounts = {}", format_balances(state.iter().map(balance)))
    }
}

#[cfg(test)]
mod tests {
    use labrys_history::Value;
    use labrys_seed::Rng;
    use rand::RngExt as _;

    use super::{Accounts, AccountsCall, balances};
    use crate::builtin::models::testing::{Answer, Called, Object, agrees_with_brute_force};
    use crate::linearizable::{Completed, Decision, Interval, decide};
    use crate::types::checker::Context;

    /// Two accounts.
    struct TwoAccounts;

    const NAMES: [&str; 2] = ["a", "b"];

    fn map(balances: [i64; 2]) -> Value {
        Value::fields(NAMES.into_iter().zip(balances.map(Value::Int)))
    }

    impl Object for TwoAccounts {
        type State = [i64; 2];
        const NAME: &'static str = "accounts";

        fn start(rng: &mut Rng) -> (Value, [i64; 2]) {
            let balances = [rng.random_range(0..3), 1];
            (map(balances), balances)
        }

        fn call(rng: &mut Rng, process: u64) -> Called {
            let from: usize = rng.random_range(0..2);
            let transfer = [
                ("from", Value::from(NAMES[from])),
                ("to", Value::from(NAMES[1 - from])),
                ("amount", Value::Int(rng.random_range(1..3))),
            ];
            let is_read = rng.random_bool(0.5);
            let (f, argument) =
                if is_read { ("read", Value::Nil) } else { ("transfer", Value::fields(transfer)) };
            Called { process, key: None, f, argument }
        }

        fn answers(state: &[i64; 2], call: &Called) -> Vec<(Answer, [i64; 2])> {
            let Some(amount) = call.argument.get("amount").and_then(Value::as_int) else {
                return vec![(Answer::Ok(map(*state)), *state)];
            };
            let is_from_a = call.argument.get("from") == Some(&Value::from(NAMES[0]));
            let delta = if is_from_a { -amount } else { amount };
            vec![(Answer::Ok(call.argument.clone()), [state[0] + delta, state[1] - delta])]
        }
    }

    #[test]
    fn the_model_agrees_with_brute_force() {
        agrees_with_brute_force::<TwoAccounts>("read, transfer");
    }

    #[test]
    fn the_first_read_determines_unknown_balances() {
        let transfer = AccountsCall::Transfer { from: "a".into(), to: "b".into(), amount: 5 };
        let read = |held: [i64; 2]| AccountsCall::Read(balances(&map(held)).unwrap());
        let is_linearizable = |last: [i64; 2]| {
            let calls = [transfer.clone(), read([95, 5]), transfer.clone(), read(last)];
            let intervals = (0_u64..).zip(calls).map(|(operation, call)| {
                let completed = Some(Completed { at: 2 * operation + 1, index: 2 * operation + 1 });
                Interval { call, operation, invoked_at: 2 * operation, completed }
            });
            let model = Accounts::with_initial(&Value::Nil).unwrap();
            let decision = decide(&model, &intervals.collect::<Vec<_>>(), &Context::default());
            matches!(decision, Decision::Linearizable(_))
        };
        assert!(is_linearizable([90, 10]));
        assert!(!is_linearizable([95, 5]), "a transfer was lost");
        assert!(!is_linearizable([85, 15]), "a transfer was applied twice");
    }
}
