//! The report of a failed test shows the test.

use labrys_browser::Browser;
use labrys_prerequisites::requires;

use super::project::{Language, Project};
use super::{captured, failure_of};
use crate::common::*;

#[requires("chromium", "pytest-3", "redis-server")]
#[test]
fn it_tells_which_of_three_equal_assertions_has_failed_and_what_came_before() {
    let _machine = lock_machine();
    let project = Project::new(Language::Python);
    let printed = failure_of(finish(&mut project.runner("three_assertions")));
    let mut browser = Browser::start(1400, 900);
    browser.open_file(captured(r"report  (\S+)", &printed).as_ref(), "");

    assert_eq!(browser.evaluate("$('main > section').id"), "test");
    let place = Language::Python.place_of("# The second one.");
    assert_eq!(browser.text(".assertion .place"), place);
    assert!(browser.text(".assertion code").starts_with(r#"assert ask(node, "GET k") == "v""#));
    let steps = browser.evaluate("$$('.steps .step strong').map(step => step.textContent)");
    let steps: Vec<String> = serde_json::from_value(steps).unwrap();
    let [set, wipe, end] = &steps[..] else { panic!("{steps:?}") };
    assert!(set.starts_with("$ redis-cli -h ") && set.ends_with(" SET k v"), "{set}");
    assert!(wipe.contains("n1") && end.starts_with("end fault"), "{steps:?}");
    assert_eq!(browser.text(".steps .step pre"), "→ OK");
    assert_eq!(browser.text(".steps .marker th"), place);
    browser.click(".steps summary");
    assert!(browser.text(".steps details[open]").contains("n1"));
}
