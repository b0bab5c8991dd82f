//! Tests the page in headless Chromium, which runs the script and dumps the DOM. The script reports its status in attributes of the
//! body.

use std::path::{Path, PathBuf};
use std::process::Command;

use labrys_prerequisites::requires;
use labrys_reports::report::Rendered;

use crate::page::hostile;
use crate::support::{large_run, run, valid_run};

fn chromium() -> &'static str {
    let names = ["chromium", "chromium-browser", "google-chrome"];
    let found = names.into_iter().find(|name| {
        Command::new(name).arg("--version").output().is_ok_and(|output| output.status.success())
    });
    found.expect("Chromium is installed")
}

/// The document after its scripts have run.
fn dumped(browser: &str, profile: &Path, address: &str) -> String {
    let output = Command::new(browser)
        .args(["--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run"])
        .args(["--disable-background-networking", "--disable-component-update", "--disable-sync"])
        .args(["--window-size=1400,1000", "--virtual-time-budget=20000", "--dump-dom"])
        .arg(format!("--user-data-dir={}", profile.display()))
        .arg(address)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

struct Opened {
    dom: String,
}

impl Opened {
    /// Opens a page at a URL fragment.
    fn page(browser: &str, rendered: &Rendered, fragment: &str) -> Opened {
        let directory = tempfile::tempdir().unwrap();
        let path: PathBuf = directory.path().join("index.html");
        std::fs::write(&path, &rendered.index_html).unwrap();
        let address = format!("file://{}{fragment}", path.display());
        Opened { dom: dumped(browser, &directory.path().join("profile"), &address) }
    }

    /// Returns the body's attribute `data-NAME`.
    fn status(&self, name: &str) -> &str {
        let body = &self.dom[self.dom.find("<body").unwrap()..];
        let (_, value) =
            body.split_once(&format!("data-{name}=\"")).unwrap_or_else(|| panic!("no data-{name}"));
        value.split_once('"').unwrap().0
    }

    fn number(&self, name: &str) -> u64 {
        self.status(name).parse().unwrap()
    }

    fn assert_ready(&self) {
        assert_eq!((self.status("timeline"), self.status("errors")), ("ready", "0"));
    }
}

#[requires("a browser")]
#[test]
fn a_valid_run_is_shown_whole() {
    let browser = chromium();
    let opened = Opened::page(browser, &valid_run().rendered(), "");
    opened.assert_ready();
    assert_eq!((opened.number("operations"), opened.number("selected-operations")), (400, 400));
    // Bars narrower than a pixel may share one.
    assert!(opened.number("drawn") > 300, "{} bars", opened.number("drawn"));
}

#[requires("a browser")]
#[test]
fn a_violation_opens_at_its_key_and_its_window() {
    let browser = chromium();
    let run = run();
    let opened = Opened::page(browser, &run.rendered(), "");
    opened.assert_ready();
    let partitions = &run.verdict.checks[0].partitions;
    let invalid = partitions.iter().find(|partition| !partition.evidence.is_empty()).unwrap();
    assert_eq!(opened.number("selected-operations"), invalid.operations);
    assert!((5..100).contains(&opened.number("drawn")), "{} bars", opened.number("drawn"));
    assert!(opened.dom.contains(&format!("key {}, {} of 400 operations", invalid.key, invalid.operations)));
}

#[requires("a browser")]
#[test]
fn a_url_fragment_filters_by_key_and_selects_an_operation() {
    let browser = chromium();
    let run = run();
    let rendered = run.rendered();
    let key = Opened::page(browser, &rendered, "#key=1");
    key.assert_ready();
    assert_eq!(key.number("selected-operations"), run.verdict.checks[0].partitions[1].operations);
    let operation = run.history.operations()[300].invoke_index();
    let selected = Opened::page(browser, &rendered, &format!("#op={operation}"));
    selected.assert_ready();
    assert!(selected.dom.contains(&format!("<td>#{operation}  ")), "the panel shows the operation");
}

#[requires("a browser")]
#[test]
fn a_hundred_thousand_operations_are_shown() {
    let browser = chromium();
    let opened = Opened::page(browser, &large_run().rendered(), "#t=0-40000000000");
    opened.assert_ready();
    assert_eq!(opened.number("operations"), 100_000);
    assert!(opened.number("drawn") > 0);
}

#[requires("a browser")]
#[test]
fn hostile_text_runs_nothing_and_breaks_nothing() {
    let browser = chromium();
    let opened = Opened::page(browser, &hostile(), "");
    opened.assert_ready();
    assert_eq!((opened.number("operations"), opened.number("selected-operations")), (1, 1));
}

#[requires("a browser")]
#[test]
fn the_pictures_are_well_formed_xml() {
    let browser = chromium();
    for rendered in [hostile(), run().rendered()] {
        let pictures = [rendered.timeline_svg, rendered.latency_svg, rendered.rate_svg];
        for (picture, name) in pictures.iter().zip(["timeline", "latency", "rate"]) {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("picture.svg");
            std::fs::write(&path, picture).unwrap();
            let dom =
                dumped(browser, &directory.path().join("profile"), &format!("file://{}", path.display()));
            assert!(
                dom.contains("<svg") && !dom.contains("parsererror"),
                "{name}: {}",
                &dom[..dom.len().min(600)]
            );
        }
    }
}
