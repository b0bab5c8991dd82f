//! Every scenario gives its expected verdict, both with the correct store and with each defect that
//! the scenario lists.

use labrys_checker::verdict::Validity;
use labrys_store_simulator::scenario::{SCENARIOS, Scenario, ScenarioRun};

use crate::bytes;

fn all() -> impl Iterator<Item = Scenario> {
    SCENARIOS.iter().map(|(name, _)| Scenario::named(name).expect(name))
}

fn describe(scenario_run: &ScenarioRun) -> String {
    let step = |step: &labrys_store_simulator::scenario::Reported| {
        format!("{:10.3} ms  {}  {}", step.at_ns as f64 / 1e6, step.step, step.happened)
    };
    let steps: Vec<String> = scenario_run.steps.iter().map(step).collect();
    let reasons = scenario_run
        .simulated
        .verdict
        .checks
        .iter()
        .map(|check| format!("{}: {}", check.checker, check.reason));
    let violations = scenario_run.simulated.violations.iter().take(5).map(ToString::to_string);
    steps.into_iter().chain(reasons).chain(violations).collect::<Vec<_>>().join("\n")
}

#[test]
fn each_scenario_is_named_after_its_file_and_has_two_paragraphs() {
    for ((name, _), scenario) in SCENARIOS.iter().zip(all()) {
        assert_eq!((scenario.name.as_str(), scenario.explanation.len()), (*name, 2));
    }
    assert!(Scenario::named("figure-9").unwrap_err().to_string().contains("figure-8"));
}

#[test]
fn the_correct_store_is_valid_in_every_scenario() {
    for scenario in all() {
        let scenario_run = scenario.run(&[]).expect("the scenario runs");
        let found = (scenario_run.simulated.verdict.validity, &scenario_run.seen_by);
        assert_eq!(
            found,
            (scenario.expected, &Vec::new()),
            "{}:\n{}",
            scenario.name,
            describe(&scenario_run)
        );
    }
}

#[test]
fn every_scenario_exposes_its_defects_as_expected() {
    let mut wrong = Vec::new();
    for scenario in all() {
        assert!(!scenario.defect.is_empty(), "{} exposes no defect", scenario.name);
        for defect in &scenario.defect {
            let scenario_run =
                scenario.run(std::slice::from_ref(&defect.name)).expect("the scenario runs");
            let found = (scenario_run.simulated.verdict.validity, &scenario_run.seen_by);
            if found != (defect.expected, &defect.seen_by) {
                wrong.push(format!(
                    "{} with {}: {found:?}\n{}",
                    scenario.name,
                    defect.name,
                    describe(&scenario_run)
                ));
            }
            assert_ne!(defect.expected, Validity::Valid);
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn scenarios_are_deterministic() {
    let play = || {
        let scenario_run = Scenario::named("figure-8")
            .expect("it is built in")
            .run(&[])
            .expect("the scenario runs");
        (bytes(&scenario_run.simulated), scenario_run.steps, scenario_run.simulated.trace)
    };
    assert_eq!(play(), play());
}

#[test]
fn drift_beyond_the_bound_breaks_lease_reads_in_the_correct_store() {
    let (_, text) =
        SCENARIOS.iter().find(|(name, _)| *name == "lease-and-drift").expect("it is built in");
    // The extra drift changes the time of n1's last heartbeat. So instead of electing n2 with an
    // `elect` step, let time pass until n2 or n3 is elected.
    let slower = text.replace("drift n1 -9%", "drift n1 -40%").replace("elect n2", "advance 500ms");
    let scenario_run = Scenario::parse("slower", &slower)
        .expect("a scenario")
        .run(&[])
        .expect("the scenario runs");
    assert_eq!(
        scenario_run.seen_by,
        ["exclusive-lease", "linearizable"],
        "{}",
        describe(&scenario_run)
    );
}

#[test]
fn every_table_of_a_scenario_refuses_an_unknown_key() {
    for (name, text) in SCENARIOS.iter() {
        let headers =
            ["[options]\n", "[[defect]]\n"].into_iter().filter(|line| text.contains(line));
        let edited = headers.map(|line| text.replace(line, &format!("{line}misspelt = 1\n")));
        for edited in edited.chain([format!("misspelt = 1\n{text}")]) {
            let error = Scenario::parse(name, &edited).expect_err(name);
            assert!(format!("{error:#}").contains("unknown field `misspelt`"), "{error:#}");
        }
    }
}
