//! Properties of synthetic histories. Their verdicts are tested in `labrys-checker`.

use labrys_history::{Completion, EventKind, History, Operation, write_json_lines};
use labrys_seed::Seed;
use labrys_synthetic::{Object, Recipe, Values};

const UNIQUE: Object = Object::Register { values: Values::Unique, has_cas: false };
const FIVE: Object = Object::Register { values: Values::Below(5), has_cas: true };

fn recipe(object: Object, operations: usize, clients: usize) -> Recipe {
    Recipe {
        object,
        operations,
        clients,
        keys: 1,
        crashed_per_mille: 0,
        violation_at_percent: None,
    }
}

/// Returns small register and queue recipes, with and without crashes.
fn recipes() -> Vec<Recipe> {
    let mut recipes = Vec::new();
    for object in [UNIQUE, FIVE, Object::Queue] {
        for (operations, clients, keys) in
            [(0, 1, 1), (3, 40, 1), (600, 2, 1), (900, 10, 1), (900, 10, 5)]
        {
            for crashed_per_mille in [0, 50, 1_000] {
                let plain = Recipe { crashed_per_mille, ..recipe(object, operations, clients) };
                if keys == 1 || object != Object::Queue {
                    recipes.push(Recipe { keys, ..plain });
                }
            }
        }
    }
    recipes
}

/// Returns recipes for the other objects, with and without a violation.
fn plain_recipes() -> Vec<Recipe> {
    let objects = [
        (Object::Texts, 1),
        (Object::Texts, 5),
        (Object::List, 1),
        (Object::Log, 1),
        (Object::Counter(5), 1),
        (Object::Set(12), 1),
        (Object::QueueOfFew(5), 1),
        (Object::ListAppend, 3),
        (Object::RwRegister, 3),
    ];
    let recipes = objects.into_iter().flat_map(|(object, keys)| {
        [None, Some(50)].map(|violation_at_percent| Recipe {
            keys,
            crashed_per_mille: 50,
            violation_at_percent,
            ..recipe(object, 900, 5)
        })
    });
    recipes.collect()
}

/// Returns the [`recipes`] that are long enough for a violation, with one at 50% and at 90%.
fn violated() -> Vec<Recipe> {
    let long_enough = recipes()
        .into_iter()
        .filter(|recipe| recipe.operations >= 600 && recipe.crashed_per_mille < 1_000);
    long_enough
        .flat_map(|recipe| [50, 90].map(|at| Recipe { violation_at_percent: Some(at), ..recipe }))
        .collect()
}

fn history(recipe: Recipe, seed: u64) -> History {
    recipe.history(Seed(seed)).unwrap_or_else(|error| panic!("{recipe:?}, seed {seed}: {error}"))
}

fn text(history: &History) -> Vec<u8> {
    let mut text = Vec::new();
    write_json_lines(&mut text, history.events()).unwrap();
    text
}

#[test]
fn the_seed_determines_the_history() {
    for recipe in recipes().into_iter().chain(violated()).chain(plain_recipes()) {
        let bytes = text(&history(recipe, 7));
        assert_eq!(bytes, text(&history(recipe, 7)), "{recipe:?}");
        assert!(recipe.operations == 0 || bytes != text(&history(recipe, 8)), "{recipe:?}");
    }
}

#[test]
fn histories_match_their_golden_hashes() {
    // Golden FNV-1a hashes. If a history changes, benchmark results are no longer comparable.
    let hash = |recipe: Recipe| {
        let text = String::from_utf8(text(&history(recipe, 1))).unwrap();
        let bytes = text
            .replacen(&format!(",\"labrys-history\":{}", labrys_history::VERSION), "", 1)
            .into_bytes();
        bytes.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
        })
    };
    let violating = |object, keys| {
        let plain = recipe(object, 2_000, 10);
        Recipe { keys, crashed_per_mille: 50, violation_at_percent: Some(50), ..plain }
    };
    let hashes =
        [violating(UNIQUE, 1), violating(FIVE, 1), violating(FIVE, 7), violating(Object::Queue, 1)]
            .map(hash);
    assert_eq!(hashes, RECORDED);
}

const RECORDED: [u64; 4] = [
    14_392_961_124_512_888_590,
    12_862_215_922_001_245_333,
    7_353_326_989_847_717_600,
    14_930_041_046_258_622_613,
];

#[test]
fn histories_are_well_formed_and_use_all_clients() {
    for recipe in recipes().into_iter().chain(violated()).chain(plain_recipes()) {
        let history = history(recipe, 3);
        let events = history.events();
        assert!(History::new(events.to_vec()).is_ok(), "{recipe:?}");
        assert!(events.times_ns().is_sorted_by(|a, b| a < b), "{recipe:?}");
        assert_eq!(history.operations().len(), recipe.operations, "{recipe:?}");
        assert_eq!(events.len(), 2 * recipe.operations, "{recipe:?}");
        let mut open = 0;
        let mut most = 0;
        for event in events {
            open = if event.kind == EventKind::Invoke { open + 1 } else { open - 1 };
            most = most.max(open);
        }
        let busy = if recipe.operations < 600 { 0 } else { recipe.clients };
        assert!((busy..=recipe.clients).contains(&most), "{recipe:?}: {most}");
    }
}

#[test]
fn the_crash_rate_matches_the_recipe() {
    for object in [UNIQUE, FIVE, Object::Queue] {
        for (crashed_per_mille, expected) in [(0, 0..=0), (50, 300..=700), (1_000, 10_000..=10_000)]
        {
            let history = history(Recipe { crashed_per_mille, ..recipe(object, 20_000, 10) }, 5);
            let operations = history.operations();
            // A register's first write never crashes.
            let writes = operations
                .iter()
                .skip(1)
                .filter(|op| matches!(op.f(), "write" | "cas" | "enqueue"));
            let (crashed, others): (Vec<&Operation>, Vec<&Operation>) =
                writes.partition(|op| matches!(op.completion(), Completion::Info { .. }));
            let in_ten_thousand = crashed.len() * 10_000 / (crashed.len() + others.len());
            assert!(expected.contains(&in_ten_thousand), "{object:?}: {in_ten_thousand}");
        }
    }
}

#[test]
fn invalid_recipes_are_rejected() {
    let plain = recipe(FIVE, 100, 5);
    let error = |recipe: Recipe| recipe.history(Seed(1)).unwrap_err().to_string();
    assert_eq!(error(Recipe { clients: 0, ..plain }), "a history needs a client");
    assert_eq!(error(Recipe { keys: 0, ..plain }), "a history needs a key");
    assert_eq!(
        error(Recipe { crashed_per_mille: 1_001, ..plain }),
        "the share of crashed operations is 1001, but it can be at most 1000"
    );
    assert_eq!(
        error(Recipe { operations: 3, violation_at_percent: Some(50), ..plain }),
        "3 operations of 5 clients leave no room for a violation at 50%"
    );
    let one_value = Object::Register { values: Values::Below(1), has_cas: true };
    assert_eq!(error(recipe(one_value, 10, 1)), "a history needs two values");
}
