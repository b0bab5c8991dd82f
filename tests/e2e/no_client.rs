//! Descriptions without code: clients by protocol, TLS, other users, and nodes that join.

use std::fs;
use std::process::Command;

use labrys_catalog::description::DRIVERS;
use labrys_prerequisites::requires;

use crate::common::{finish, run};
use crate::services::project;

#[test]
fn each_protocol_has_a_short_description_that_loads() {
    let directory = tempfile::tempdir().unwrap();
    for driver in DRIVERS {
        let name = driver.name;
        run(directory.path(), &format!("system new my-{name} --client {name}")).expect_code(0);
        let text = fs::read_to_string(directory.path().join(format!("my-{name}/system.toml")));
        assert!(text.unwrap().lines().count() <= 20, "{name}");
        let shown = run(directory.path(), &format!("system show ./my-{name}"));
        shown.expect_code(0).expect_words(&driver.workloads[..1]);
    }
}

/// It refuses root, and every client that lacks the certificate or the password.
const STRICT_SERVER: &str = r#"
import http.server, os, ssl, sys
assert os.getuid() != 0, "refusing to run as root"
address, system, data = sys.argv[1:]
class Store(http.server.BaseHTTPRequestHandler):
    def answer(self, status, body=b""):
        self.send_response(status); self.send_header("Content-Length", str(len(body)))
        self.end_headers(); self.wfile.write(body)
    def is_refused(self):
        if self.headers["Authorization"] == "Basic YW5uOmFubnMtc2VjcmV0": return False
        self.answer(401); return True
    def do_GET(self):
        if self.is_refused(): return
        if self.path == "/health": return self.answer(200)
        try: self.answer(200, open(data + self.path, "rb").read())
        except FileNotFoundError: self.answer(404)
    def do_PUT(self):
        if self.is_refused(): return
        with open(data + "/new", "wb") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])))
        os.rename(data + "/new", data + self.path); self.answer(200)
context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=system + "/ca.pem")
context.load_cert_chain(system + "/ca.pem", system + "/key.pem")
context.verify_mode = ssl.CERT_REQUIRED
server = http.server.HTTPServer((address, 8443), Store)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"#;

const STRICT: &str = r#"
port = 8443
user = "nobody"
start = ["python3", "{system}/server.py", "{address}", "{system}", "{data}"]
ready = [{ get = "/health" }]
client.http = { read = "GET /{key}", write = "PUT /{key} {value}" }
defaults = { date = "tomorrow", nodes = 1, time-limit = "1s", recovery-timeout = "5s" }

[login]
user = "ann"
password = "anns-secret"
ca = "ca.pem"
certificate = "ca.pem"
key = "key.pem"
"#;

#[requires("python3", "openssl")]
#[test]
fn a_server_that_needs_another_user_tls_and_a_password_needs_no_code() {
    let system = project(&[("system.toml", STRICT), ("server.py", STRICT_SERVER)]);
    let recipe =
        "req -x509 -newkey rsa:2048 -nodes -subj /CN=test -days 3650 -keyout key.pem -out ca.pem";
    finish(Command::new("openssl").args(recipe.split(' ')).current_dir(system.path()))
        .expect_code(0);
    for testbed in ["test", "sim"] {
        let line = format!("{testbed} --system . --nemesis none");
        let finished = run(system.path(), &line).expect_code(0);
        assert!(!finished.printed().contains("anns-secret"));
    }
    fs::write(system.path().join("system.toml"), STRICT.replace("user = \"nobody\"\n", ""))
        .unwrap();
    let refused = run(system.path(), "test --system . --nemesis none");
    assert_ne!(refused.code, Some(0));
    refused.expect_words(&["refusing to run as root", "user = "]);
}

#[requires("python3")]
#[test]
fn a_node_joins_only_once_the_first_is_ready() {
    // The first node listens at once, and is ready a second later. It turns others away until then.
    let server = r#"
import os, socket, sys, time
shared, address = sys.argv[1:3]
assert len(sys.argv) == 3 or os.path.exists(shared + "/ready"), "turned away"
server = socket.create_server((address, 4000))
if len(sys.argv) == 3: time.sleep(1); open(shared + "/ready", "w")
while True: server.accept()[0].close()
"#;
    let description = "port = 4000\njoin = ['{first}']\nready = ['test', '-e', '{shared}/ready']\n\
                       start = ['python3', '{system}/server.py', '{shared}', '{address}']";
    let system = project(&[("system.toml", description), ("server.py", server)]);
    let line = "sim --system . --nodes 3 --nemesis pause --time-limit 5s --workload none --seed 1";
    run(system.path(), line).expect_words(&["no-crashes"]).expect_code(0);
}

#[test]
fn the_simulator_shows_a_file_in_tmp_that_the_command_names() {
    let outside = tempfile::tempdir_in("/tmp").unwrap();
    let file = outside.path().join("input");
    fs::write(&file, "there").unwrap();
    let directory = tempfile::tempdir().unwrap();
    run(directory.path(), &format!("sim -- grep there {}", file.display())).expect_code(0);
}
