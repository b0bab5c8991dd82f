//! The checker agrees with `labrys-synthetic`, whose histories are valid or invalid by
//! construction.

use labrys_checker::ModelId;
use labrys_checker::verdict::Validity;
use labrys_checker::{CheckConfig, Isolation};
use labrys_seed::Seed;
use labrys_synthetic::{Object, Recipe, Values};

/// Returns all small recipes for `object`, with and without keys.
fn recipes(object: Object, keys: usize) -> Vec<Recipe> {
    let mut recipes = Vec::new();
    for clients in [1, 2, 4, 7] {
        for crashed_per_mille in [0, 20, 100] {
            for violation_at_percent in [None, Some(50), Some(90)] {
                let operations = 150 + 100 * keys;
                recipes.push(Recipe {
                    object,
                    operations,
                    clients,
                    keys,
                    crashed_per_mille,
                    violation_at_percent,
                });
            }
        }
    }
    recipes
}

fn checkers_of(model: &str) -> CheckConfig<'static> {
    match ModelId::named(model).and_then(ModelId::data_model) {
        Some(data) => CheckConfig::default().with(Isolation::of(data)),
        None => CheckConfig::linearizable(model, None).unwrap(),
    }
}

fn assert_expected_verdicts(model: &str, recipes: &[Recipe]) {
    for recipe in recipes {
        let seeds = if option_env!("TEST_FULL_SIZE").is_some() { 3 } else { 1 };
        for seed in 0..seeds {
            let history =
                recipe.history(Seed(seed)).unwrap_or_else(|error| panic!("{recipe:?}: {error}"));
            let verdict = checkers_of(model).check(&history).unwrap();
            let expected = if recipe.violation_at_percent.is_some() {
                Validity::Invalid
            } else {
                Validity::Valid
            };
            assert_eq!(verdict.validity, expected, "{recipe:?}, seed {seed}");
        }
    }
}

#[test]
fn generated_registers_with_unique_values_have_the_expected_verdicts() {
    let object = Object::Register { values: Values::Unique, has_cas: false };
    assert_expected_verdicts("register", &recipes(object, 1));
    let object = Object::Register { values: Values::Unique, has_cas: true };
    assert_expected_verdicts("cas-register", &recipes(object, 1));
}

#[test]
fn generated_registers_with_few_values_have_the_expected_verdicts() {
    let object = Object::Register { values: Values::Below(5), has_cas: true };
    assert_expected_verdicts("cas-register", &recipes(object, 1));
    assert_expected_verdicts("cas-register", &recipes(object, 3));
    let object = Object::Register { values: Values::Below(2), has_cas: false };
    assert_expected_verdicts("register", &recipes(object, 1));
}

#[test]
fn generated_texts_lists_logs_and_counters_have_the_expected_verdicts() {
    assert_expected_verdicts("kv", &recipes(Object::Texts, 1));
    assert_expected_verdicts("kv", &recipes(Object::Texts, 3));
    assert_expected_verdicts("list", &recipes(Object::List, 1));
    assert_expected_verdicts("log", &recipes(Object::Log, 1));
    assert_expected_verdicts("counter", &recipes(Object::Counter(1), 1));
    assert_expected_verdicts("counter", &recipes(Object::Counter(5), 1));
}

#[test]
fn generated_sets_have_the_expected_verdicts() {
    assert_expected_verdicts("set", &recipes(Object::Set(5), 1));
}

#[test]
fn generated_transactions_have_the_expected_verdicts() {
    for keys in [1, 3] {
        assert_expected_verdicts("list-append", &recipes(Object::ListAppend, keys));
        assert_expected_verdicts("rw-register", &recipes(Object::RwRegister, keys));
    }
}

#[test]
fn generated_queues_have_the_expected_verdicts() {
    assert_expected_verdicts("queue", &recipes(Object::Queue, 1));
}
