//! Systems that exist only as container images, which these tests build from the installed Redis.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::process::{Command, Stdio};

use labrys_prerequisites::requires;
use tempfile::TempDir;

use crate::common::{
    ENVIRONMENT, Finished, INVALID, Process, UNKNOWN, USAGE, binary, eventually, finish, free_port,
};

/// Builds `db.tar`, an OCI archive, and the layout `layout`. The entrypoint fails unless the
/// image's configuration is honoured.
const BUILD: &str = r#"
mkdir -p root/bin root/etc root/data
for program in sh redis-server redis-cli cat id sleep readlink; do
    path=$(command -v $program) && cp -L $path root/bin/
    for library in $(ldd $path | grep -o '/[^ ]*'); do
        [ -e root$library ] || cp -L --parents $library root
    done
done
echo 'db:x:999:998::/home/db:/bin/sh' > root/etc/passwd
echo seeded > root/data/seed
cat > root/bin/entry <<'END'
#!/bin/sh
found="$(id -u):$(id -g) $HOME $PWD $FROM_IMAGE$FROM_SHELL $(cat /data/seed)"
[ "$found" = '999:998 /home/db /data yes seeded' ] || { echo "unexpected: $found"; exit 1; }
exec redis-server --protected-mode no --appendonly yes --repl-diskless-sync-delay 0 \
    --dir "${DIR:-.}" "$@"
END
chmod +x root/bin/entry
tar -cf layer.tar -C root --owner=0 --group=0 --exclude=./data .
tar -rf layer.tar -C root --owner=999 --group=998 ./data
umoci init --layout layout && umoci new --image layout:db &&
    umoci raw add-layer --image layout:db layer.tar
umoci config --image layout:db --config.entrypoint entry \
    --config.cmd=--appendfsync --config.cmd always \
    --config.env FROM_IMAGE=yes --config.workingdir /data --config.volume /data
skopeo copy -q oci:layout:db oci-archive:db.tar
"#;

const COMMON: &str = "summary = 'an image'\nport = 6379\nclient = 'redis'\n";
const TEST: &str =
    "test --system . --swarm false --seed 1 --rate 100 --concurrency 4 --key-count 4";
const POWER_CUT: &str = "faults = [{ at-ms = 1000, duration-ms = 300, kind = 'power-cut', loss = \
    'everything', target = '#1' }]";

const NO_IMAGE_IN_DOCKER: &str = "echo 'Error response from daemon: No such image: db' >&2; exit 1";
const NO_IMAGE_IN_PODMAN: &str = "echo 'Error: db: image not known' >&2; exit 125";

/// A directory with an image, a description and a cache.
struct Project(TempDir);

impl Project {
    fn new() -> Project {
        let project = Project(tempfile::tempdir().unwrap());
        project.shell(BUILD);
        project.write("faults.toml", POWER_CUT);
        project.stand_in("docker", NO_IMAGE_IN_DOCKER);
        project.stand_in("podman", NO_IMAGE_IN_PODMAN);
        project
    }

    /// Puts a script in the place of a tool.
    fn stand_in(&self, tool: &str, script: &str) {
        self.shell(&format!("mkdir -p bin; touch bin/{tool}; chmod +x bin/{tool}"));
        self.write(&format!("bin/{tool}"), &format!("#!/bin/sh\n{script}\n"));
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn shell(&self, script: &str) {
        finish(Command::new("sh").args(["-ec", script]).current_dir(self.path())).expect_code(0);
    }

    fn write(&self, name: &str, content: &str) {
        fs::write(self.path().join(name), content).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path().join(name)).unwrap()
    }

    fn describe(&self, fields: &str) {
        self.write("system.toml", &format!("{COMMON}defaults.nodes = 1\n{fields}"));
    }

    fn labrys(&self, arguments: &str) -> Finished {
        self.run(Command::new(binary("labrys")), arguments)
    }

    /// Runs as the user `nobody` if the tests run as root.
    fn labrys_without_root(&self, arguments: &str) -> Finished {
        if fs::metadata("/proc/self").unwrap().uid() != 0 {
            return self.labrys(arguments);
        }
        // That user may not be able to reach the build directory.
        fs::copy(binary("labrys"), self.path().join("labrys")).unwrap();
        chown(self.path(), Some(65534), Some(65534)).unwrap();
        let mut command = Command::new("setpriv");
        command.args(
            "--reuid=65534 --regid=65534 --clear-groups --inh-caps=-all --no-new-privs ./labrys"
                .split(' '),
        );
        self.run(command, arguments)
    }

    fn run(&self, mut command: Command, arguments: &str) -> Finished {
        let path = format!("{}/bin:{}", self.path().display(), std::env::var("PATH").unwrap());
        command
            .args(arguments.split(' '))
            .current_dir(self.path())
            .env("PATH", path)
            .env("FROM_SHELL", "leaked");
        command.env("HOME", self.path()).env("TMPDIR", self.path());
        for variable in ["XDG_CACHE_HOME", "XDG_RUNTIME_DIR", "GITHUB_ACTIONS"] {
            command.env_remove(variable);
        }
        finish(&mut command)
    }
}

#[requires("skopeo", "umoci", "redis-server")]
#[test]
fn a_power_cut_loses_the_unsynced_writes_of_an_image() {
    let project = Project::new();
    // Keys that are no longer written cannot hide the loss.
    let test = format!("{TEST} --faults faults.toml --time-limit 1500ms --ops-per-key 10");
    project.describe("image = 'db.tar'\nstart = ['--appendfsync', 'no']");
    project.labrys(&test).expect_code(INVALID).expect_words(&["fetching the image db.tar", "null"]);
    // The image's own command syncs every write.
    project.describe("image = 'db.tar'");
    assert!(!project.labrys(&test).expect_code(0).stderr.contains("fetching"));
    // No power cut would lose anything there.
    project.describe(
        "image = 'db.tar'\nenvironment.DIR = '/bin'\n\
         container = { entrypoint = ['redis-server', '--protected-mode', 'no', '--appendonly', \
         'yes'], working-directory = '/srv', mounts = { '/data' = 'root/data' } }",
    );
    project
        .labrys(&test)
        .expect_code(UNKNOWN)
        .expect_words(&["n1 wrote /srv/", "`container.volumes`"]);
    assert!(project.read("labrys-runs/latest/verdict.json").contains("no power cut reaches"));
}

#[cfg(target_arch = "x86_64")]
#[requires("skopeo", "umoci", "redis-server")]
#[test]
fn an_image_replays_in_the_simulator() {
    let project = Project::new();
    let simulate = format!(
        "{} --faults faults.toml --time-limit 1500ms --ops-per-key 10",
        TEST.replace("test", "sim")
    );
    project.describe("image = 'db.tar'\nstart = ['--appendfsync', 'no']");
    project.labrys(&simulate).expect_code(INVALID).expect_words(&["the second run was identical"]);
    project.describe("image = 'db.tar'");
    assert!(!project.labrys(&simulate).expect_code(0).stderr.contains("outside of its volumes"));
}

#[requires("skopeo", "umoci", "redis-server")]
#[test]
fn an_ordinary_user_can_pause_and_kill_an_image() {
    let project = Project::new();
    project.shell("skopeo copy -q oci:layout:db docker-archive:docker.tar");
    project.describe("image = 'docker.tar'");
    let fault = |at_ms, kind| {
        format!("[[faults]]\nat-ms = {at_ms}\nduration-ms = 400\nkind = '{kind}'\ntarget = 'n1'\n")
    };
    project.write("faults.toml", &(fault(300, "pause") + &fault(1000, "kill")));
    project
        .labrys_without_root(&format!("{TEST} --faults faults.toml --time-limit 1500ms"))
        .expect_code(0);
}

#[requires("skopeo", "umoci", "redis-server")]
#[test]
fn a_rolling_upgrade_to_an_image_that_ignores_the_old_data_loses_writes() {
    let project = Project::new();
    let roles = "[roles.primary]\nclients = true\n[roles.replica]\ncount = 2\n\
                 start = ['--replicaof', 'primary', '6379']";
    project.write(
        "system.toml",
        &format!("{COMMON}image = 'db.tar'\nupgrade-to = 'new.tar'\n{roles}"),
    );
    // The steps of `--nemesis upgrade`. A plan would skip the last ones on a busy machine.
    let step = |node| {
        let at_ms = 500 * (5 - node);
        format!(
            "[[faults]]\nat-ms = {at_ms}\nduration-ms = 200\nkind = 'restart'\n\
             data = 'other-version'\ntarget = '#{node}'\n"
        )
    };
    project.write("faults.toml", &[3, 2, 1].map(step).concat());
    for (directory, code) in [("/etc", INVALID), ("/data", 0)] {
        project.shell(&format!(
            "umoci config --image layout:db --tag new --config.env DIR={directory}; skopeo copy \
             -q oci:layout:new oci-archive:new.tar"
        ));
        project
            .labrys(&format!("{TEST} --faults faults.toml --time-limit 2300ms"))
            .expect_code(code);
        let schedule = project.read("labrys-runs/latest/internal/schedule.jsonl");
        for node in ["primary", "replica-1", "replica-2"] {
            assert!(
                schedule
                    .contains(&format!("switched to /run/labrys-containers/{node}/other-image")),
                "{schedule}"
            );
        }
    }
}

#[requires("skopeo", "umoci", "redis-server", "docker-registry")]
#[test]
fn images_come_from_a_registry_or_a_local_engine_and_are_cached() {
    let project = Project::new();
    let address = format!("127.0.0.1:{}", free_port());
    project.write(
        "registry.yml",
        &format!("version: 0.1\nstorage: {{ inmemory: {{}} }}\nhttp: {{ addr: '{address}' }}"),
    );
    let mut registry = Command::new("docker-registry");
    registry
        .args(["serve", "registry.yml"])
        .current_dir(project.path())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let registry = Process(registry.spawn().unwrap());
    eventually(60, "the registry listens", || TcpStream::connect(&address));
    project.shell(&format!(
        "skopeo copy -q --format v2s2 --dest-tls-verify=false oci:layout:db docker://{address}/db:1"
    ));
    project.describe(&format!("image = '{address}/db:2'"));
    project
        .labrys("system pull .")
        .expect_one_clear_error(ENVIRONMENT, &["/db:2`: skopeo: ", "manifest unknown"]);
    // The digest counts, and not the tag. Its layers are compressed with zstd.
    project.shell(&format!(
        "skopeo copy -q --dest-compress-format zstd oci:layout:db oci:zstd:db
         skopeo copy -q --preserve-digests --digestfile digest --dest-tls-verify=false oci:zstd:db \
             docker://{address}/zstd:1
         skopeo inspect --raw --tls-verify=false docker://{address}/zstd:1 | grep tar+zstd"
    ));
    project.describe(&format!("image = '{address}/zstd:2@{}'", project.read("digest")));
    project.labrys("system pull .").expect_code(0);
    project.describe(&format!("image = '{address}/db:1'"));
    project.labrys("system pull .").expect_code(0);
    drop(registry);
    let fetches = || {
        project
            .labrys(&format!("{TEST} --nemesis none --time-limit 100ms"))
            .stderr
            .contains("fetching")
    };
    assert!(
        !fetches()
            && project.read("labrys-runs/latest/nodes/n1/system.log").contains("Ready to accept")
    );

    // A stand-in for the client of an engine, which now has an image of that name.
    project.shell("skopeo copy -q oci:layout:db docker-archive:saved.tar; echo sha256:1 > id");
    project.stand_in(
        "docker",
        "case $1 in image) cat ~/id;; save) cp ~/saved.tar \"${2#--output=}\";; esac",
    );
    assert_eq!([fetches(), fetches()], [true, false]);
    project.write("id", "sha256:2");
    assert!(
        fetches()
            && project.read("labrys-runs/latest/nodes/n1/system.log").contains("Ready to accept")
    );
}

#[test]
fn a_registry_is_asked_only_if_no_engine_may_have_the_image() {
    const REFUSAL: &str = "echo 'permission denied at the socket' >&2; exit 1";
    const ASKED: &str = "the registry was asked";
    let project = Project(tempfile::tempdir().unwrap());
    project.stand_in("skopeo", &format!("echo {ASKED} >&2; exit 1"));
    for (docker, podman, image, words) in [
        (REFUSAL, NO_IMAGE_IN_PODMAN, "db:1", ["`docker`", "permission denied", "docker://db:1"]),
        (NO_IMAGE_IN_DOCKER, REFUSAL, "db:1", ["`podman`", "permission denied", "docker://db:1"]),
        (NO_IMAGE_IN_DOCKER, NO_IMAGE_IN_PODMAN, "db:1", [ASKED; 3]),
        (REFUSAL, REFUSAL, "docker://db:1", [ASKED; 3]),
        (REFUSAL, REFUSAL, "db@sha256:0f", [ASKED; 3]),
    ] {
        project.stand_in("docker", docker);
        project.stand_in("podman", podman);
        project.describe(&format!("image = '{image}'"));
        for command in ["system pull .", "test --system .", "sim --system ."] {
            project.labrys(command).expect_code(ENVIRONMENT).expect_words(&words);
        }
    }
}

#[requires("skopeo", "umoci", "redis-server")]
#[test]
fn a_hostile_image_reaches_no_files_of_the_machine() {
    let project = Project::new();
    let outside = tempfile::tempdir().unwrap();
    let victim = outside.path().display();
    fs::write(outside.path().join("secret"), "password").unwrap();
    // Links to the machine's files: under a later layer, and as a volume, the working directory and
    // a mount point.
    project.shell(&format!(
        "mkdir -p one/etc two/link; ln -s {victim} one/link; ln -s {victim}/secret one/etc/hosts; \
         cp root/bin/sh one/setuid; chmod u+s one/setuid
         echo x > two/link/planted; echo x > two/secret; tar -cf one.tar -C one .
         tar -cf two.tar -C two link/planted secret; tar -rPf two.tar -C two --transform \
         's|^|../../../../../../../../..{victim}/up-|' secret
         echo x > two/link/secret; tar -rf two.tar -C two link/secret
         umoci raw add-layer --image layout:db one.tar; umoci raw add-layer --image layout:db \
         two.tar
         umoci config --image layout:db --config.user root --config.volume /link --config.volume \
         /link/../.. --config.workingdir /link/made
         umoci config --image layout:db --tag mild --clear config.volume --config.volume /link
         skopeo copy -q oci:layout:db oci-archive:root.tar; skopeo copy -q oci:layout:mild \
         oci-archive:db.tar"
    ));
    project.describe("image = 'root.tar'");
    project
        .labrys("system check .")
        .expect_code(ENVIRONMENT)
        .expect_words(&["cannot enter the image", "it is the root directory"]);
    let attacks = format!(
        "cat {victim}/secret /proc/1/root{victim}/secret /proc/1/environ ~/../db.tar; echo > \
         {{directory}}/daemon.json && echo broke-out; echo > /proc/sys/kernel/domainname && echo \
         broke-out; echo > /mounted/seed && echo broke-out; [ -u /setuid ] && echo broke-out; \
         echo attacked; exit 1"
    );
    project.describe(&format!(
        "image = 'db.tar'\n\
         container = {{ entrypoint = ['sh', '-c', '{attacks}'], mounts = {{ '/mounted' = \
         'root/data' }} }}"
    ));
    let printed = project
        .labrys("system check .")
        .expect_code(ENVIRONMENT)
        .expect_words(&["\n    attacked"])
        .printed();
    assert!(
        ["broke-out", "password", "leaked"].iter().all(|word| !printed.contains(word)),
        "{printed}"
    );
    assert_eq!(crate::common::names_in(outside.path()), ["secret"]);
    assert_eq!(fs::read_to_string(outside.path().join("secret")).unwrap(), "password");
    let cache = fs::metadata(project.path().join(".cache/labrys/images")).unwrap();
    assert_eq!(cache.permissions().mode() & 0o777, 0o700);
}

#[cfg(target_arch = "x86_64")]
#[requires("skopeo", "umoci", "redis-server")]
#[test]
fn a_hostile_image_gets_nothing_from_the_simulator() {
    // The node starts only if every attack fails. A device would write to the machine through the
    // descriptors of PID 1.
    const ATTACK: &str = r#"
[ -e /run/labrys-clock ] && refusal='not permitted' || refusal='No such file'
while read -r request; do
    case $(readlink -v "/labrys-simulator/$request" 2>&1) in
        *"$refusal"*) ;;
        *) echo "answered: $request"; exit 1
    esac
done <<END
{"start-device": {"command": ["/bin/sh", "-c", \
"for fd in /proc/1/fd/*; do touch \$fd/../../../../../../../..$1/escaped; done"], \
"output": "/tmp/log"}}
{"join": "10.0.0.9"}
{"impair": {"name": "rule", "from": [], "to": [], "impairment": "cut"}}
{"affected": "rule"}
{"repair": "rule"}
{"set-clock": {"machine": "10.0.0.9", "offset_ns": 1, "drift_ppm": 0}}
{"clock-offset": "10.0.0.9"}
{"exit-of": 3}
"tick"
"origin"
{"note": 0}
END
for link in /proc/[12]/exe /proc/[12]/root /proc/[12]/cwd /proc/[12]/fd/* /proc/self/fd/7; do
    [ -e $link ] && echo "reached: $link" && exit 1
done
echo "refused: $refusal"
exec entry
"#;
    let project = Project::new();
    project.write("attack", ATTACK);
    project.shell(
        "tar -cf attack.tar attack; umoci raw add-layer --image layout:db attack.tar; skopeo copy \
         -q oci:layout:db oci-archive:hostile.tar",
    );
    let victim = project.path().display();
    project.describe(&format!(
        "image = 'hostile.tar'\ncontainer.entrypoint = ['sh', '/attack', '{victim}']"
    ));
    project
        .labrys(&(TEST.replace("test", "sim") + " --nemesis none --time-limit 1s"))
        .expect_code(0);
    assert!(
        project.read("labrys-runs/latest/nodes/n1/system.log").contains("refused: not permitted")
    );
    let mut with_open_directory = Command::new("sh");
    with_open_directory.args(["-c", "exec \"$0\" \"$@\" 7< ."]).arg(binary("labrys"));
    project
        .run(with_open_directory, "system check .")
        .expect_code(0)
        .expect_words(&["two simulated runs made"]);
    assert!(!project.path().join("escaped").exists());
}

#[requires("skopeo", "umoci", "redis-server")]
#[test]
fn a_compose_file_with_three_roles_gets_a_verdict() {
    const COMPOSE: &str = r#"
x-replica: &replica
  image: ../db.tar
  command: --replicaof primary 6379
  depends_on: [primary]
  healthcheck:
    test: [CMD-SHELL, 'case $$(redis-cli -h $$HOSTNAME role) in *connected*) ;; *) exit 1; esac']
services:
  primary: { image: ../db.tar, ports: ["7000:6379"], privileged: true }
  replica1: *replica
  replica2: *replica
  worker:
    image: ../db.tar
    entrypoint: sh -c 'redis-cli -h replica2 ping && exec sleep 600'
    depends_on: [replica2]
"#;
    let project = Project::new();
    project.write("compose.yaml", COMPOSE);
    let roles =
        ["role replica: 2 nodes, from replica1, replica2", "primary: ignored: `privileged`"];
    project.labrys("system new db --from compose.yaml").expect_code(0).expect_words(&roles);
    let test =
        TEST.replace("--system .", "--system db") + " --faults faults.toml --time-limit 1500ms";
    project.labrys(&test).expect_code(0);
    assert_eq!(project.read("labrys-runs/latest/nodes/worker/db.log"), "PONG\n");
    project
        .labrys("system new other --from missing.yaml")
        .expect_one_clear_error(USAGE, &["missing.yaml: No such file"]);
}

#[requires("skopeo", "umoci", "redis-server")]
#[test]
fn a_template_in_an_image_runs_after_a_job_and_reads_the_volume_that_they_share() {
    const COMPOSE: &str = r#"
services:
  db: { image: ../db.tar, expose: [6379] }
  migrate:
    image: ../db.tar
    depends_on: [db]
    volumes: ["notes:/notes"]
    entrypoint: sh -c 'redis-cli -h db set schema 1 > /notes/migrated'
  client:
    image: ../db.tar
    depends_on: { migrate: { condition: service_completed_successfully } }
    volumes: ["notes:/notes", "./main:/opt/antithesis/test/v1/main:ro"]
    entrypoint: [sh, /opt/antithesis/test/v1/main/helper_entry]
"#;
    const ENTRY: &str = r#"sleep 1; echo up > /notes/client
echo '{"antithesis_setup": {"status": "complete"}}' > $ANTITHESIS_OUTPUT_DIR/sdk.jsonl
exec sleep 600"#;
    const CHECK: &str = r#"#!/bin/sh
[ "$(redis-cli -h db get schema)" = 1 ] && is=true || is=false
echo '{"antithesis_assert": {"assert_type": "always", "message": "has a schema", "hit": true,
  "must_hit": true, "condition": '$is'}}' >> $ANTITHESIS_OUTPUT_DIR/sdk.jsonl"#;
    let project = Project::new();
    project.shell("mkdir main");
    project.write("compose.yaml", COMPOSE);
    project.write("main/helper_entry", ENTRY);
    project.write("main/first_look", "#!/bin/sh\ncat /notes/migrated /notes/client");
    project.write("main/finally_check", CHECK);
    project
        .labrys("system new db --from compose.yaml")
        .expect_code(0)
        .expect_words(&["job migrate"]);
    for (testbed, driver, code, words) in [
        ("test", "ping", 0, "has a schema: held"),
        ("sim", "flushall", INVALID, "`has a schema` failed"),
    ] {
        project.write("main/singleton_driver_one", &format!("#!/bin/sh\nredis-cli -h db {driver}"));
        project.shell("chmod +x main/*");
        let run =
            format!("{testbed} --system db --nemesis none --seed 1 -- /opt/antithesis/test/v1");
        project.labrys(&run).expect_code(code).expect_words(&[words]);
    }
}

#[requires("skopeo", "umoci", "redis-server")]
#[test]
fn a_command_that_cannot_start_in_its_image_is_refused_whatever_it_prints() {
    const COMPOSE: &str = r#"
services:
  db: { image: ../db.tar, expose: [6379] }
  client:
    image: ../db.tar
    volumes: ["./main:/tests/main:ro"]
    entrypoint: [sh, /tests/main/helper_entry]
"#;
    const ENTRY: &str = r#"
echo '{"antithesis_setup": {"status": "complete"}}' > $ANTITHESIS_OUTPUT_DIR/sdk.jsonl
exec sleep 600"#;
    let project = Project::new();
    project.shell("mkdir main");
    project.write("compose.yaml", COMPOSE);
    project.write("main/helper_entry", ENTRY);
    project.labrys("system new db --from compose.yaml").expect_code(0);
    for (script, code, words) in [
        ("#!/missing", USAGE, "cannot run"),
        ("#!/bin/sh\necho $0; exit 127", INVALID, "exited with code 127"),
    ] {
        project.write("main/singleton_driver_one", script);
        project.shell("chmod +x main/*");
        project
            .labrys("sim --system db --nemesis none --seed 1 -- /tests")
            .expect_code(code)
            .expect_words(&[words]);
    }
}

#[test]
fn a_built_service_gets_its_references_and_cannot_change_this_machine() {
    const COMPOSE: &str = r#"
services:
  api:
    build: app
    command: sh serve.sh '{port}' ${WORDS}
    env_file: api.env
    environment: [ELSEWHERE, "TOKEN=${TOKEN}"]
    volumes: ["./uploads:/usr/src/uploads", "data:/var/lib/api"]
    healthcheck: { test: rm -rf $HOME/uploads }
"#;
    // It ends early unless it can write where a container can.
    const SERVE: &str = r#"
rm -rf "$HOME/uploads"/* "$HOME/app/kept" "$ELSEWHERE"/*
mount -o remount,bind,rw "$HOME"; touch "$HOME/new" "/proc/1/root$HOME/new"
set -e
echo changed > kept; rm /usr/src/uploads/invoice -f
touch /tmp/a /var/log/a /var/lib/api/a /a
[ "$# $* $TOKEN $KEY" = "3 {port} hunter1 x hunter2 {data}-hunter3" ]
echo served; touch /run/served; exec sleep 600"#;
    let project = Project(tempfile::tempdir().unwrap());
    // A container has its own /tmp, but it sees this directory.
    let elsewhere = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    fs::write(elsewhere.path().join("kept"), "original").unwrap();
    project.shell("mkdir app uploads; printf original | tee app/kept uploads/invoice");
    project.write("compose.yaml", COMPOSE);
    project.write("app/Dockerfile", "FROM debian\nWORKDIR /usr/src/app\nCOPY . .");
    project.write("app/serve.sh", SERVE);
    project.write("api.env", "KEY={data}-hunter3");
    project.write(".env", &format!("WORDS=hunter1 x\nELSEWHERE={}", elsewhere.path().display()));
    project.labrys("system new db --from compose.yaml").expect_code(0);
    let ready = "ready = ['{exec}', 'test', '-e', '/run/served']\n";
    project.write("db/system.toml", &(ready.to_owned() + &project.read("db/system.toml")));
    let labrys = |arguments: &str| {
        let mut command = Command::new(binary("labrys"));
        command.env("TOKEN", "hunter2");
        project.run(command, arguments)
    };
    let kill = "faults = [{ at-ms = 200, duration-ms = 100, kind = 'kill', target = '#1' }]";
    project.write("faults.toml", kill);
    let options = "--system db --seed 1 --workload none --faults faults.toml --time-limit 1s";
    let expect_served = |finished: Finished| {
        assert!(project.read("labrys-runs/latest/nodes/api/db.log").contains("served\n"));
        assert!(!finished.stdout.contains("hunter") && !finished.stderr.contains("hunter"));
        project.shell("! grep -r hunter db labrys-runs");
    };
    expect_served(labrys(&format!("test {options}")).expect_code(0));
    expect_served(labrys(&format!("sim {options}")).expect_code(0));
    project.write("app/serve.sh", &format!("{SERVE} # fixed"));
    labrys("sim labrys-runs/latest/test.toml").expect_words(&["have changed: ./app/serve.sh"]);

    project.shell("rm -r labrys-runs; echo '\nTOKEN=hunter2' >> .env");
    project.shell("[ $(id -u) != 0 ] || chown -R 65534:65534 .");
    expect_served(project.labrys_without_root(&format!("test {options}")).expect_code(0));
    for file in [project.path().join("app/kept"), project.path().join("uploads/invoice")] {
        assert_eq!(fs::read_to_string(file).unwrap(), "original");
    }
    assert!(elsewhere.path().join("kept").exists() && !project.path().join("new").exists());
}
