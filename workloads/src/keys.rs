//! Where the keys of an operation are. An attached cluster has data of its own, so every key must
//! be moved away from it, and an operation whose keys are not known must not be sent.

use labrys_checker::ModelId;
use labrys_history::Value;
use serde::Deserialize;

use crate::Op;

/// The functions whose value is a list of steps `[f key …]`.
const WITH_STEPS: [&str; 2] = ["txn", "batch"];

/// The field with the end of a range that starts at the operation's key.
const RANGE_END: &str = "range_end";

/// A place where a user's operations have keys: `value` or the name of a field, followed by
/// members, indices or `*`, as in `value/to` or `items/*/0`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "String")]
pub struct KeyPlace {
    argument: String,
    path: Vec<String>,
}

impl From<String> for KeyPlace {
    fn from(text: String) -> KeyPlace {
        let mut parts = text.split('/').map(str::to_owned);
        let argument = parts.next().expect("a split has at least one part");
        KeyPlace { argument, path: parts.collect() }
    }
}

/// Returns `op` with `change` applied to each key: its `key`, the end of its range, the keys of its
/// steps, and those at the `other` places. A key that is a list or a map is changed part by part.
pub fn map_keys(op: &Op, other: &[KeyPlace], change: &mut dyn FnMut(&Value) -> Value) -> Op {
    let mut places = vec![KeyPlace::from(RANGE_END.to_owned())];
    if has_steps(op) {
        places.push(KeyPlace::from("value/*/1".to_owned()));
    }
    places.extend_from_slice(other);
    let key = op.key.as_ref().map(|key| map_at(key, &[&[]], change));
    let mut of_argument = |name: &str, value: &Value| {
        let places = places.iter().filter(|place| place.argument == name);
        let paths: Vec<&[String]> = places.map(|place| &place.path[..]).collect();
        map_at(value, &paths, change)
    };
    let value = of_argument("value", &op.value);
    let fields = op.fields.iter().map(|(name, field)| (name.clone(), of_argument(name, field)));
    Op { f: op.f.clone(), key, value, fields: fields.collect() }
}

fn has_steps(op: &Op) -> bool {
    let is_step =
        |step: &Value| matches!(step.as_sequence(), Some([f, _, ..]) if f.as_text().is_some());
    WITH_STEPS.contains(&&*op.f)
        && op.value.as_sequence().is_some_and(|steps| steps.iter().all(is_step))
}

/// Applies `change` once to each scalar but nil that lies at or below one of `paths`.
fn map_at(value: &Value, paths: &[&[String]], change: &mut dyn FnMut(&Value) -> Value) -> Value {
    if paths.is_empty() || value.is_nil() {
        return value.clone();
    }
    let mut of_child = |name: String, child: &Value| {
        let rests = paths.iter().filter_map(|path| match path.split_first() {
            None => Some(*path),
            Some((first, rest)) => (*first == name || first == "*").then_some(rest),
        });
        map_at(child, &rests.collect::<Vec<_>>(), change)
    };
    if let Some(items) = value.as_sequence() {
        let items = items.iter().enumerate().map(|(index, item)| of_child(index.to_string(), item));
        return Value::vector(items.collect::<Vec<_>>());
    }
    if let Value::Map(members) = value {
        let members = members.iter().map(|(name, member)| {
            (name.clone(), of_child(name.as_text().unwrap_or_default().to_owned(), member))
        });
        return Value::map(members.collect::<Vec<_>>());
    }
    if paths.iter().any(|path| path.is_empty()) { change(value) } else { value.clone() }
}

/// Decides whether all keys of a user's operations can be moved.
#[derive(Debug)]
pub struct KeyCheck {
    /// The places that the workload declares. If it declares none, not even an empty list, any
    /// argument that no built-in model defines may be a key.
    other: Option<Vec<KeyPlace>>,
    /// The built-in model that checks the workload, and so defines its functions.
    model: Option<ModelId>,
    has_paths: bool,
    has_text_before_paths: bool,
}

impl KeyCheck {
    /// Creates the check of a workload with these `other` places, which `model` checks.
    pub fn new(other: Option<Vec<KeyPlace>>, model: &str) -> KeyCheck {
        let model = ModelId::named(model);
        KeyCheck { other, model, has_paths: false, has_text_before_paths: false }
    }

    /// Checks the next operation.
    ///
    /// # Errors
    /// Says why `op` could reach data that is not the run's, and how to change the workload.
    pub fn admit(&mut self, op: &Op) -> Result<(), String> {
        let mut keys = Vec::new();
        let rest = map_keys(op, self.other.as_deref().unwrap_or_default(), &mut |key| {
            keys.push(key.clone());
            Value::Nil
        });
        if keys.is_empty() {
            return Err("it has no key. Give it a `key`, or list in `other_keys` where its keys \
                        are"
            .to_owned());
        }
        if let Some(key) = keys.iter().find(|key| !is_movable(key)) {
            return Err(format!("its key {key} cannot be moved. Use a string, or an integer"));
        }
        self.check_order(op, &keys)?;
        match self.possible_key(&rest, &keys) {
            Some((name, value)) => Err(format!(
                "the {value} in `{name}` may be another key. List the places of such keys in the \
                 workload, as in `other_keys = [\"{name}\"]`, or write `other_keys = []` if there \
                 are none"
            )),
            None => Ok(()),
        }
    }

    /// Refuses a range that would contain other keys once it is moved. A path keeps its leading
    /// slash, so paths and other strings do not keep their order.
    fn check_order(&mut self, op: &Op, keys: &[Value]) -> Result<(), String> {
        let is_path = |key: &Value| key.as_text().map(|text| text.starts_with('/'));
        if let Some((_, end)) = op.fields.iter().find(|(name, _)| **name == *RANGE_END)
            && !end.is_nil()
        {
            // For etcd, these ends are not keys: they mean one key, and all that follow.
            let is_open = matches!(end.as_text(), Some("" | "\0"));
            let start = op.key.as_ref().filter(|start| !start.is_nil());
            if is_open || start.is_none_or(|start| is_path(start) != is_path(end)) {
                return Err("its range is open, or its ends are of different kinds. Use two \
                            integers, two strings, or two paths"
                    .to_owned());
            }
        }
        self.has_paths |= keys.iter().any(|key| is_path(key) == Some(true));
        self.has_text_before_paths |= keys.iter().filter_map(Value::as_text).any(|key| key < "/");
        if self.has_paths && self.has_text_before_paths {
            return Err(
                "some keys begin with `/`, and others sort before them. Begin all with `/`"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Returns an argument of the same type as one of the `keys` whose meaning is not known, with
    /// its name. `rest` is the operation without its keys.
    fn possible_key<'o>(&self, rest: &'o Op, keys: &[Value]) -> Option<(&'o str, Value)> {
        if self.other.is_some() {
            return None;
        }
        let defines = |model: ModelId, f: &str| model.declaration().function(f).is_some();
        // A transfer names accounts, which only these models put under the operation's key.
        let stores = |model: &ModelId| ![ModelId::Accounts, ModelId::Bank].contains(model);
        let takes_data = |f: &str| {
            self.model.is_some_and(|model| defines(model, f))
                || ModelId::ALL.into_iter().filter(stores).any(|model| defines(model, f))
        };
        let step_takes_data = |step: &Value| match step.as_sequence() {
            Some([f, _] | [f, _, _]) => f.as_text().is_some_and(takes_data),
            Some(_) | None => false,
        };
        let steps = if has_steps(rest) { rest.value.as_sequence() } else { None };
        let is_known =
            |name: &str| ModelId::ALL.iter().any(|it| it.declaration().reads_field(name));
        let mut unknown: Vec<(&str, &Value)> = Vec::new();
        if let Some(steps) = steps {
            let steps = steps.iter().filter(|step| !step_takes_data(step));
            let arguments = steps.flat_map(|step| &step.as_sequence().unwrap_or_default()[2..]);
            unknown.extend(arguments.map(|argument| ("value", argument)));
        } else if !takes_data(&rest.f) {
            unknown.push(("value", &rest.value));
        }
        let fields = rest.fields.iter().filter(|(name, _)| !is_known(name));
        unknown.extend(fields.map(|(name, field)| (&**name, field)));
        let is_like_a_key = |part: &Value| {
            is_movable(part)
                && keys.iter().any(|key| key.as_text().is_some() == part.as_text().is_some())
        };
        unknown.into_iter().find_map(|(name, argument)| {
            let mut found = None;
            map_at(argument, &[&[]], &mut |part| {
                if is_like_a_key(part) {
                    found.get_or_insert(part.clone());
                }
                Value::Nil
            });
            Some((name, found?))
        })
    }
}

/// Integer keys are moved by less than 2^`OFFSET_BITS`. Small ones then stay below 2^53, and many
/// languages parse JSON integers as doubles.
pub const OFFSET_BITS: u32 = 52;

/// Returns whether `key` can take a prefix or an offset.
pub fn is_movable(key: &Value) -> bool {
    match key {
        Value::Int(number) => number.checked_add(1 << OFFSET_BITS).is_some(),
        _ => key.as_text().is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(json: &str) -> Op {
        let mut members: std::collections::BTreeMap<String, Value> =
            serde_json::from_str(json).expect(json);
        let f = members.remove("f").expect("a function");
        Op {
            f: f.as_text().expect("a name").into(),
            key: members.remove("key"),
            value: members.remove("value").unwrap_or_default(),
            fields: members.into_iter().map(|(name, field)| (name.into(), field)).collect(),
        }
    }

    fn places(texts: &[&str]) -> Vec<KeyPlace> {
        texts.iter().map(|text| KeyPlace::from((*text).to_owned())).collect()
    }

    #[test]
    fn each_key_is_changed_once_and_nothing_else() {
        // Keys are the strings that begin with `k`.
        for (json, other) in [
            (r#"{"f":"write","key":"k1","value":"v"}"#, &[][..]),
            (r#"{"f":"read","key":["k1",{"id":"k2"}]}"#, &[]),
            (r#"{"f":"get","key":"k1","range_end":"k2","limit":2}"#, &["range_end"]),
            (r#"{"f":"txn","value":[["r","k1",null],["w","k2","v"]],"level":"v"}"#, &[]),
            (r#"{"f":"batch","key":"k1","value":[["delete","k2"]]}"#, &["value/*/1"]),
            (r#"{"f":"move","value":{"to":"k1","note":"v"},"via":["k2"]}"#, &["value/to", "via"]),
        ] {
            let mut mark = |key: &Value| Value::from(format!("!{}", key.as_text().expect(json)));
            let expected = op(&json.replace("\"k1", "\"!k1").replace("\"k2", "\"!k2"));
            assert_eq!(map_keys(&op(json), &places(other), &mut mark), expected);
        }
    }

    #[test]
    fn an_operation_is_refused_unless_all_its_keys_are_known() {
        let admit = |json, other: Option<&[&str]>, model| {
            KeyCheck::new(other.map(places), model).admit(&op(json))
        };
        let transfer = r#"{"f":"transfer","key":"a","value":{"to":"b"}}"#;
        for (json, problem) in [
            (r#"{"f":"write","value":1}"#, "it has no key"),
            (r#"{"f":"write","key":null,"value":1}"#, "it has no key"),
            (r#"{"f":"txn","value":{"a":1}}"#, "it has no key"),
            (r#"{"f":"read","key":true}"#, "true cannot be moved"),
            (r#"{"f":"txn","value":[["r",1.5,null]]}"#, "1.5 cannot be moved"),
            (r#"{"f":"read","key":9223372036854775807}"#, "cannot be moved"),
            (r#"{"f":"delete","key":"a","range_end":"\u0000"}"#, "its range is open"),
            (r#"{"f":"delete","range_end":"b"}"#, "its range is open"),
            (r#"{"f":"delete","key":"/a","range_end":"b"}"#, "of different kinds"),
            (r#"{"f":"txn","value":[["r","/a",null],["r","",null]]}"#, "Begin all with `/`"),
            (r#"{"f":"rename","key":"a","value":"b"}"#, "\"b\" in `value` may be another key"),
            (r#"{"f":"write","key":1,"value":5,"also":[2]}"#, "2 in `also` may be another key"),
            (r#"{"f":"migrate","key":1,"value":2}"#, "2 in `value` may be another key"),
            (r#"{"f":"txn","value":[["rename","a","b"]]}"#, "\"b\" in `value` may be"),
            (r#"{"f":"txn","value":[["transfer","a","b",5]]}"#, "\"b\" in `value` may be"),
            (transfer, "may be another key"),
        ] {
            let refusal = admit(json, None, "own.py").expect_err(json);
            assert!(refusal.contains(problem), "{json}: {refusal}");
        }
        for (json, other, model) in [
            (r#"{"f":"cas","key":"a","value":["b","c"]}"#, None, "own.py"),
            (r#"{"f":"order","key":"a","value":7,"stock":20}"#, None, "own.py"),
            (r#"{"f":"put","key":"a","value":"b","if_match":"c"}"#, None, "own.py"),
            (r#"{"f":"txn","value":[["r",1,null],["w",1,2],["append",1,2]]}"#, None, "own.py"),
            (r#"{"f":"batch","value":[["put","a","b"]]}"#, None, "own.py"),
            (r#"{"f":"rename","key":"a","value":"b"}"#, Some(&["value"][..]), "own.py"),
            (r#"{"f":"label","key":"a","value":"b"}"#, Some(&[]), "own.py"),
            (transfer, None, "bank"),
        ] {
            assert_eq!(admit(json, other, model), Ok(()), "{json}");
        }
    }
}
