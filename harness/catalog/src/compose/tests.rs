mod limits;
mod stand_ins;
mod values;

use tempfile::TempDir;

use super::*;

/// A directory with a `compose.yaml`, and its translation for the subdirectory `db`.
struct Imported {
    project: TempDir,
    translation: Translation,
}

fn lookup_in(variables: &[(&str, &str)], name: &str) -> Option<String> {
    variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
}

fn import(files: &[(&str, &str)], variables: &[(&str, &str)]) -> Result<Imported, String> {
    let project = tempfile::tempdir().expect("a directory");
    for (name, content) in files {
        labrys_config::files::write_file(&project.path().join(name), content).expect("written");
    }
    let [file, directory] = ["compose.yaml", "db"].map(|name| project.path().join(name));
    let translation = translate(&file, &directory, &|name| lookup_in(variables, name))?;
    Ok(Imported { project, translation })
}

impl Imported {
    /// Loads the description as a run does.
    fn load(&self, variables: &[(&str, &str)]) -> Result<Description, String> {
        let resolve = |description: &mut Description| {
            let directory = self.project.path().join("db");
            let environment = |name: &str| lookup_in(variables, name);
            let interpolator = Interpolator::new(Occasion::Run);
            references::resolve_with(description, &directory, &environment, &interpolator)
        };
        Description::parse_with(&self.translation.description, Path::new("system.toml"), resolve)
            .map_err(|error| error.to_string())
    }
}

/// Translates a Compose file beside `app.conf` and a `.env` file.
fn translated(compose: &str) -> Result<Translation, String> {
    let imported = import(&[("compose.yaml", compose), ("app.conf", "x"), (".env", "TAG=3")], &[])?;
    imported.load(&[])?;
    Ok(imported.translation)
}

fn roles(translation: &Translation) -> Value {
    translation.description.parse::<Table>().expect("TOML")["roles"].clone()
}

fn expected(toml: &str) -> Value {
    toml.parse::<Table>().expect("TOML").into()
}

#[test]
fn services_become_roles_in_the_order_of_their_dependencies() {
    let translation = translated(
        r#"
name: shop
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
        count = 2
        host-names = ["store{member}"]
        start = ["--id", "{member}", "--peers", "store1,store2"]
        ready = ["{exec}", "/bin/sh", "-c", "ctl ping $HOSTNAME"]
        container.volumes = ["/data"]
        environment = { PORT = "909{member}", ZONE = "{zone-1}" }
        variables.zone-1 = ["east", "west"]
        compose.directory = ".."
        compose.name = "shop"
        compose.services.store1.image = "store:${TAG}"
        compose.services.store2.image = "store:${TAG}"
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
        "debug: left out",
        "leader: Labrys does not build images. Run `docker compose build`, which creates \
         `shop-leader`",
        "redis1: ignored: `cap_add`",
        "the volume `files` is shared",
        "redis1, redis2: separate roles, because `start` differs",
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
    let odd = "services: { '1': { image: a, ports: {}, volumes: [[], 7], depends_on: ['1'] }, \
               é: { image: b } }";
    assert_eq!(translated(odd).expect("translated").roles.len(), 2);
    let problem = translated("services: { a: { image: a, command: \"'\" } }").expect_err("quotes");
    assert_eq!(problem, "`services.a`: `command`: its quotes or parentheses do not match");
}

#[test]
fn a_built_service_gets_a_container_and_a_shipped_role_no_paths() {
    let compose = "
services:
  api:
    build: app
    user: node
    healthcheck: { test: rm -rf /home }
    volumes: [./uploads:/uploads, /srv/api/modules, data:/data]
  db: { image: 'postgres:${VERSION}', environment: [POSTGRES_DB=shop, PGDATA=/home] }
  kv: { image: etcd, env_file: kv.env }";
    let dockerfile = "FROM a\nENV ROOT=/srv\nWORKDIR $ROOT\nWORKDIR api\nCOPY . .\nCMD ./{api}";
    let files = [
        ("compose.yaml", compose),
        ("app/Dockerfile", dockerfile),
        ("app/modules/a", ""),
        ("uploads/a", ""),
        ("kv.env", "ETCD_WAL_DIR=/home"),
    ];
    let imported = import(&files, &[]).expect("translated");
    let api = r#"
        image = "this-machine"
        host-names = ["api"]
        start = ["sh", "-c", "./{{api}}"]
        environment.ROOT = "/srv"
        container.working-directory = "/srv/api"
        container.volumes = ["/data"]
        container.copies = { "/srv/api" = "../app", "/uploads" = "../uploads" }
    "#;
    assert_eq!(roles(&imported.translation)["api"], expected(api));
    let roles = imported.load(&[]).expect("valid").roles;
    assert_eq!(roles["db"].environment.keys().collect::<Vec<_>>(), ["POSTGRES_DB"]);
    assert_eq!(roles["kv"].environment, BTreeMap::new());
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
