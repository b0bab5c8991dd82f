//! Compares a table with a `BTreeMap`, across checkpoints.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::disk::SimulatedDisk;
use crate::machine::Revision;
use crate::snapshots::tests::point;

fn key() -> impl Strategy<Value = (Bytes, Revision)> {
    let names = vec!["", "\0", "\0\0", "\0\x01", "a"];
    (
        prop::sample::select(names).prop_map(Bytes::from),
        prop::sample::select(vec![0, 1, 256]).prop_map(Revision),
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn a_table_is_a_sorted_map_before_during_and_after_checkpoints(
        steps in prop::collection::vec((0..12_u8, key(), key(), key()), 0..150),
    ) {
        let disk: SharedDisk = Arc::new(Mutex::new(Box::new(SimulatedDisk::new())));
        let database = Database::create(&disk, "state", Defects::NONE).unwrap();
        let mut last = Writer::new(database).unwrap().commit(point(1), Ok).unwrap();
        let mut table = Table::<1, _, u8>::default();
        let mut model = BTreeMap::new();
        let mut saving = None;
        for (choice, key, start, end) in steps {
            if choice < 5 {
                table.insert(&key, &choice);
                model.insert(key, choice);
            } else if choice < 11 {
                table.remove(&key);
                model.remove(&key);
            } else if let Some(rows) = saving.take() {
                let mut writer = Writer::after(&last).unwrap();
                writer.save(&rows).unwrap();
                last = writer.commit(point(1), Ok).unwrap();
                table.untyped().1.rebase(&last);
            } else {
                table.untyped().1.begin_checkpoint();
                saving = Some(table.untyped().1.clone());
            }
            let all = || model.clone().into_iter();
            prop_assert!(table.iter().eq(all()));
            let in_range = all().filter(|(key, _)| (&start..&end).contains(&key));
            prop_assert!(table.range(&start, Some(&end)).eq(in_range));
            prop_assert_eq!(table.get(&start), model.get(&start).copied());
            let before = all().rfind(|(key, _)| key.0 == end.0 && key.1 <= end.1);
            prop_assert_eq!(table.last_up_to(&end), before.map(|(key, value)| (key.1, value)));
        }
    }
}

#[test]
fn the_manifest_has_the_shape_of_its_version() {
    let mut tracer = crate::migrations::tests::tracer();
    tracer.trace_simple_type::<pages::Manifest>().unwrap();
    tracer.trace_simple_type::<Snapshot>().unwrap();
    crate::migrations::tests::assert_shape(tracer, &format!("pages-{FORMAT_VERSION}-manifest"));
}
