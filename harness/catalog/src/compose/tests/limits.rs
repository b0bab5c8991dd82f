use super::*;

#[labrys_prerequisites::capped(256)]
#[test]
fn input_past_a_limit_is_refused_by_name() {
    let service = |settings: &str| format!("services: {{ a: {{ image: a, {settings} }} }}");
    let aliases = (0..40).map(|n| format!("x{}: &x{0} [*x{n}, *x{n}]\n", n + 1));
    let chain = (0..99).map(|n| format!("x{}: &x{0} [*x{n}]\n", n + 1));
    let long_text = format!("x0: &x0 {}\n", "x".repeat(100_000));
    let many = (0..1_001).map(|n| format!("s{n}: {{ image: a }}, ")).collect::<String>();
    let doubling = format!("A=x\n{}", "A=$A$A\n".repeat(99));
    let nested = format!("command: '{}{}'", "${A:-".repeat(999), "}".repeat(999));
    let too_large = "#".repeat(5 << 20);
    for (compose, other, expected) in [
        (long_text + &aliases.collect::<String>(), "", "limit of 64 MiB"),
        ("x0: &x0 x\n".to_owned() + &chain.collect::<String>(), "", "limit of 64 levels"),
        ("[".repeat(100_000), "", "limit of 64 levels"),
        (format!("services: {{ {many} }}"), "", "limit of 1000 services"),
        ("include: [compose.yaml]".to_owned(), "", "`include` has a cycle"),
        (format!("include: [{}]", "other,".repeat(1_001)), "{}", "limit of 1000 files"),
        (service("extends: a"), "", "`extends` has a cycle"),
        (service(&nested), "", "limit of 16 times"),
        (service("env_file: other"), &doubling, "limit of 16 MiB"),
        (service("env_file: /dev/zero"), "", "limit of 4 MiB"),
        (too_large.clone(), "", "limit of 4 MiB"),
        ("services: { a: { build: { dockerfile: other } } }".to_owned(), &too_large, "of 4 MiB"),
    ] {
        let imported = import(&[("compose.yaml", &compose), ("other", other)], &[]);
        let problem = imported.map(drop).expect_err(expected);
        assert!(problem.contains(expected), "{expected}: {problem}");
    }
}
