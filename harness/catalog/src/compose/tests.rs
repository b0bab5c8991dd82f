use super::*;

/// Translates a Compose file beside `app.conf` and a `.env` file.
fn translated(compose: &str) -> Result<Translation, String> {
    let project = tempfile::tempdir().expect("a directory");
    for (name, content) in [("compose.yaml", compose), ("app.conf", "x"), (".env", "TAG=3\n")] {
        std::fs::write(project.path().join(name), content).expect("written");
    }
    translate(&project.path().join("compose.yaml"), &project.path().join("db"), &|_| None)
}

fn roles(translation: &Translation) -> Value {
    Description::parse(&translation.description, Path::new("system.toml"))
        .expect("a valid description");
    translation.description.parse::<Table>().expect("TOML")["roles"].clone()
}

fn expected(toml: &str) -> Value {
    toml.parse::<Table>().expect("TOML").into()
}

#[test]
fn services_become_roles_in_the_order_of_their_dependencies() {
    let translation = translated(
        r#"
x-store: &store
  image: store:${TAG}
  healthcheck: { test: "ctl ping $$HOSTNAME" }
services:
  api:
    image: api
    deploy: { replicas: 2 }
    entrypoint: [/bin/api]
    user: 1000
    ports: ["127.0.0.1:80:8080/tcp", "53:53/udp"]
    volumes: ["./app.conf:/etc/app.conf"]
    depends_on: { store2: { condition: service_healthy } }
  store1:
    <<: *store
    command: "--id 1 --peers store1,store2"
    environment: [PORT=9091, ZONE=east]
    volumes: ["one:/data"]
  store2:
    <<: *store
    command: "--id 2 --peers store1,store2"
    environment: { PORT: 9092, ZONE: west }
    volumes: ["./two:/data"]
"#,
    )
    .expect("translated");
    let description = r#"
        [api]
        image = "api"
        count = 2
        order = 1
        clients = true
        port = 8080
        host-names = ["api-{member}", "api"]
        container.entrypoint = ["/bin/api"]
        container.user = "1000"
        container.mounts = { "/etc/app.conf" = "../app.conf" }
        [store]
        image = "store:3"
        count = 2
        host-names = ["store{member}"]
        start = ["--id", "{member}", "--peers", "store1,store2"]
        ready = ["{exec}", "/bin/sh", "-c", "ctl ping $HOSTNAME"]
        container.volumes = ["/data"]
        environment = { PORT = "909{member}", ZONE = "{zone-1}" }
        variables.zone-1 = ["east", "west"]
    "#;
    assert_eq!((roles(&translation), &translation.notes), (expected(description), &Vec::new()));
    assert_eq!(translation.roles[1], "role api: 2 nodes, from api; clients connect to port 8080");
}

#[test]
fn everything_that_is_left_out_is_reported() {
    let translation = translated(
        r#"
name: shop
services:
  redis1:
    image: redis
    ports: ["6379"]
    volumes: ["files:/data"]
    cap_add: [NET_ADMIN]
    restart: always
  redis2:
    image: redis
    ports: ["6379"]
    volumes: ["files:/data"]
    command: "--replicaof redis1 ${PORT}"
  leader: { build: ., depends_on: { init: { condition: service_completed_successfully } } }
  init: { image: redis }
  debug: { image: redis, profiles: [debug] }
"#,
    )
    .expect("translated");
    let names: Vec<String> =
        roles(&translation).as_table().expect("roles").keys().cloned().collect();
    assert_eq!(names, ["leader-node", "redis1", "redis2"]);
    assert!(translation.description.contains("\nclient = \"redis\"\n"));
    let redis = &roles(&translation)["redis1"];
    assert_eq!(
        (&redis["restart"], &redis["container"]["shared"]),
        (&"always".into(), &expected("'/data' = 'files'"))
    );
    assert!(translation.description.contains("\n[jobs.init]\n"));
    let notes = [
        "the variable `PORT` is not set",
        "redis1: ignored: `cap_add`",
        "debug: left out",
        "the volume `files` is shared",
        "leader: Labrys does not build images. Run `docker compose build`, which creates \
         `shop-leader`",
        "redis1, redis2: separate roles, because `restart` differs",
        "clients connect to `redis2`",
    ];
    assert_eq!(translation.notes.len(), notes.len(), "{:#?}", translation.notes);
    for (note, start) in translation.notes.iter().zip(notes) {
        assert!(note.starts_with(start), "{note}");
    }
}

#[test]
fn archives_jobs_and_proxies_are_recognized() {
    let translation = translated(
        r#"
services:
  gateway: { image: "oci-archive:app.conf", ports: ["2379:23790"] }
  seed: { image: tools, depends_on: [gateway], restart: "no" }
"#,
    )
    .expect("translated");
    let description = "gateway = { image = 'oci-archive:../app.conf', clients = true, port = \
        23790, host-names = ['gateway'] }";
    assert_eq!(roles(&translation), expected(description));
    assert!(
        translation.description.contains("\nclient = \"etcd\"\n"),
        "{}",
        translation.description
    );
    assert!(translation.description.contains("[jobs.seed]\nimage = \"tools\"\norder = 1\n"));
}

#[test]
fn malformed_files_are_refused_or_reported() {
    for compose in ["", "[", "services: []", "services: { a: 1 }", "services: { a: { <<: 1 } }"] {
        assert!(translated(compose).is_err(), "{compose}");
    }
    let odd = "services: { '1': { image: a, ports: {}, volumes: [[], 7], depends_on: ['1'], \
               command: \"'\" }, é: { image: b } }";
    let notes = translated(odd).expect("translated").notes;
    assert!(notes.iter().any(|note| note.contains("its quotes do not match")), "{notes:#?}");
}

#[test]
fn a_stage_of_a_dockerfile_inherits_only_from_its_base() {
    let text = "FROM node AS base\nENV A=1 \\\n B=\"x y\" PATH=/bin\nFROM base AS dev\n\
                CMD npm run dev\nEXPOSE 1\nFROM base\nENV C 3\nCMD [\"node\", \"a.js\"]";
    let last = dockerfile::Dockerfile::parse(text, None);
    assert_eq!((last.command.join(" "), last.port), ("node a.js".to_owned(), None));
    assert_eq!(last.environment.into_values().collect::<Vec<_>>(), ["1", "x y", "3"]);
    assert_eq!(
        dockerfile::Dockerfile::parse(text, Some("dev")).command,
        ["sh", "-c", "npm run dev"]
    );
}
