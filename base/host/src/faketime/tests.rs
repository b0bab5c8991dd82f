//! Tests of clock settings, their file format, and the checks before a daemon starts.

use proptest::prelude::*;

use super::*;

const NOW_NS: i64 = 1_795_000_000_123_456_789;
const SECOND_NS: i64 = 1_000_000_000;

#[test]
fn a_new_clock_setting_continues_from_the_last_reading() {
    let right = FakeTime::accurate(NOW_NS);
    let fast = right.at_rate(NOW_NS, 1_040);
    assert_eq!(fast.ahead_ns(NOW_NS), 0);
    assert_eq!(fast.ahead_ns(NOW_NS + 10 * SECOND_NS), 400_000_000);
    let jumped = fast.at_rate(NOW_NS + 10 * SECOND_NS, 1_040).jumped(7, 3_000);
    assert_eq!(jumped.jumps[&7], Jump { from_ns: 400_000_000, to_ns: 3_400_000_000 });
    assert_eq!(jumped.clone().jumped(7, 3_000), jumped, "a fault jumps only once");
    let frozen = jumped.at_rate(NOW_NS + 10 * SECOND_NS, 0);
    let frozen_at = frozen.reading_ns(NOW_NS);
    assert_eq!(frozen.reading_ns(NOW_NS + 99 * SECOND_NS), frozen_at);
    let again = frozen.at_rate(NOW_NS + 20 * SECOND_NS, 1_000);
    assert_eq!(again.reading_ns(NOW_NS + 20 * SECOND_NS), frozen_at, "the offset remains");
    assert_eq!(FakeTime::read(&again.text()), Some(again));
}

#[test]
fn the_file_for_libfaketime_has_whole_numbers_and_always_a_rate() {
    let line = |setting: &FakeTime| setting.text().lines().next().unwrap().to_owned();
    let right = FakeTime::accurate(NOW_NS);
    assert_eq!(line(&right), "+0e-9 x1000e-3");
    assert_eq!(line(&right.clone().jumped(1, 1_500)), "+1500000000e-9 x1000e-3");
    let fast = right.at_rate(NOW_NS, 1_100);
    let offset_ns = (NOW_NS - EPOCH_NS) / 10;
    assert_eq!(line(&fast), format!("-{offset_ns}e-9 x1100e-3"));
    let frozen = right.at_rate(NOW_NS, 0);
    assert_eq!(
        line(&frozen),
        "1795000000.173456789 x1",
        "the latest time at which it can be installed"
    );
}

#[test]
fn a_file_without_a_clock_setting_is_read_as_none() {
    for text in ["", "+0", "+0\n{}", "+0 x1\n# {\"at_ns\":1}\n", "+0 x1\n# \u{0}"] {
        assert_eq!(FakeTime::read(text), None, "{text:?}");
    }
}

/// Builds the first page of an ELF file with program headers of these types.
fn program(kinds: &[u32]) -> Vec<u8> {
    let mut head = vec![0; 64];
    head[..7].copy_from_slice(b"\x7fELF\x02\x01\x01");
    head[32] = 64;
    head[54] = 56;
    head[56] = u8::try_from(kinds.len()).unwrap();
    for kind in kinds {
        head.extend(kind.to_le_bytes());
        head.extend([0; 52]);
    }
    head
}

#[test]
fn only_static_and_go_programs_are_refused() {
    assert!(has_no_interpreter(&program(&[6, 1, 1])));
    assert!(!has_no_interpreter(&program(&[6, 3, 1])));
    assert!(!has_no_interpreter(b"#!/bin/sh\n"));
    for length in 0..program(&[6, 1]).len() - 52 {
        assert!(!has_no_interpreter(&program(&[6, 1])[..length]), "{length}: too little to check");
    }
    let itself = std::env::current_exe().unwrap();
    assert_eq!(
        bypass_reason(&read_first_page(&itself).unwrap()),
        None,
        "a Rust program for glibc is linked dynamically"
    );
    // As in Debian's etcd 3.4: name size, content size, type, name, content.
    let in_go =
        [&program(&[6, 3, 4])[..], b"\x04\0\0\0\x53\0\0\0\x04\0\0\0Go\0\0NnmWVMan"].concat();
    assert_eq!(bypass_reason(&in_go), Some("is written in Go"));
}

#[test]
fn a_program_that_cannot_load_the_library_is_refused_before_anything_is_changed() {
    let directory = tempfile::tempdir().unwrap();
    let static_program = directory.path().join("static");
    std::fs::write(&static_program, program(&[1])).unwrap();
    let config = Libfaketime {
        library: directory.path().join("none"),
        file: directory.path().join("faketime"),
        shared: "labrys-test-refused".into(),
    };
    let refusal = config.prepare(Path::new("sh")).unwrap_err().to_string();
    assert!(
        refusal.contains("libfaketime is missing at")
            && refusal.contains("apt-get install faketime"),
        "{refusal}"
    );
    let config = Libfaketime { library: static_program.clone(), ..config };
    let refusal = config.prepare(&static_program).unwrap_err().to_string();
    assert!(refusal.contains("linked statically"), "{refusal}");
    assert!(!config.file.exists() && config.shared_files().iter().all(|file| !file.exists()));
}

proptest! {
    #[test]
    fn a_clock_never_runs_back_if_its_changes_begin_in_time(
        changes in prop::collection::vec(
            (0_i64..5 * SECOND_NS, 0_i64..INSTALL_WINDOW_NS, 0_u64..3_000, 0_u64..2_000),
            1..20,
        ),
    ) {
        let mut now_ns = NOW_NS;
        let mut setting = FakeTime::accurate(now_ns);
        for (number, (passed_ns, late_ns, rate_permille, jump_ms)) in (0..).zip(changes) {
            now_ns += passed_ns;
            let next = setting.at_rate(now_ns, rate_permille);
            let begins_ns = now_ns + late_ns;
            let gap_ns = next.reading_ns(begins_ns) - setting.reading_ns(begins_ns);
            let change_permille = rate_permille.abs_diff(setting.rate_permille);
            let max_ns = INSTALL_WINDOW_NS * i64::try_from(change_permille).unwrap() / 1000;
            // Allow for two roundings.
            prop_assert!((-2..=max_ns + 2).contains(&gap_ns), "{gap_ns}");
            setting = next.jumped(number, jump_ms.cast_signed());
            prop_assert!(setting.command().len() < 255);
            prop_assert_eq!(FakeTime::read(&setting.text()), Some(setting.clone()));
            now_ns = begins_ns;
        }
    }
}
