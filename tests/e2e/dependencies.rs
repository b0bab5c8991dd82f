//! Dependencies that answer with errors, close the connection, or get a request late.

use std::fs;

use labrys_prerequisites::requires;
use tempfile::TempDir;

use crate::common::{INVALID, finish, labrys, run};
use crate::services::project;

const SYSTEM: &str = "restart = 'always'
defaults = { failover-time = '200ms', recovery-timeout = '3s' }
roles.bank = { start = ['python3', '{system}/bank.py', '{data}/charges'], port = 8080 }
roles.shop = { start = ['python3', '{system}/shop.py'], port = 8081, clients = true }";

/// It records each charge, unless it has seen its key.
const BANK: &str = r#"
import http.server, sys
class Bank(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_): pass
    def do_POST(self):
        charge = self.rfile.read(int(self.headers["Content-Length"])).decode()
        with open(sys.argv[1], "a+") as charges:
            charges.seek(0)
            if self.headers["Key"] != "yes" or charge not in charges.read().split():
                print(charge, file=charges)
        print("charged", charge, flush=True)
        self.send_response(200); self.send_header("Content-Length", "0"); self.end_headers()
    def do_GET(self):
        self.send_response(200); self.end_headers()
        self.wfile.write(open(sys.argv[1], "rb").read())
http.server.ThreadingHTTPServer(("", 8080), Bank).serve_forever()
"#;

/// It tries again only after an answer of HTTP, so no other fault makes it charge twice.
const SHOP: &str = r#"
import http.client, http.server, time
class Shop(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_): pass
    def do_POST(self):
        order, status = str(time.time_ns()), 500
        while status != 200:
            bank = http.client.HTTPConnection("bank", 8080, timeout=5)
            bank.request("POST", "/charge", order, {"Key": "no"})
            try:
                status = bank.getresponse().status
            except http.client.RemoteDisconnected as error:
                status = type(error).__name__
            print("got", status, flush=True)
            if status == "RemoteDisconnected": break
        self.send_response(200); self.end_headers()
http.server.HTTPServer(("", 8081), Shop).serve_forever()
"#;

const CHECK: &str = r#"set -e
charges=$(curl -sf http://bank:8080/); echo "examined $(echo "$charges" | wc -l)"
[ -z "$(echo "$charges" | sort | uniq -d)" ] || { echo charged twice; exit 1; }"#;

const DRIVER: &str = "curl -sf -m 5 -X POST http://shop:8081/";

fn service(shop: &str) -> TempDir {
    project(&[("system.toml", SYSTEM), ("bank.py", BANK), ("shop.py", shop), ("check.sh", CHECK)])
}

#[requires("python3", "curl")]
#[test]
fn the_sender_and_the_server_see_what_each_fault_promises() {
    let service = service(SHOP);
    for (point, seen, charges_beyond_successes) in [
        ("error before", &["got 503", "got 429"][..], 0),
        ("error after", &["got 500"], 1),
        ("close before", &["got RemoteDisconnected"], 0),
        ("close after", &["got RemoteDisconnected"], 1),
        ("late before", &["got 500"], 1),
    ] {
        let (action, moment) = point.split_once(' ').unwrap();
        let campaign = format!(
            "system = '.'\nseed = 1\ntime-limit = '2s'\n\
             command = ['sh', '-c', '{DRIVER}; sleep 0.3']\n\
             faults = [{{ at-ms = 100, duration-ms = 900, kind = 'message', target = 'shop', \
             action = '{action}', point = '{moment} shop to bank: POST …' }}]"
        );
        fs::write(service.path().join("test.toml"), campaign).unwrap();
        let nodes = run(service.path(), "sim test.toml --json")
            .expect_code(0)
            .run_directory()
            .join("nodes");
        let log = |node: &str| fs::read_to_string(nodes.join(node).join("system.log")).unwrap();
        let (shop, bank) = (log("shop"), log("bank"));
        let others: Vec<&str> = shop.lines().filter(|line| *line != "got 200").collect();
        assert!(matches!(others[..], [one] if seen.contains(&one)), "{point}: {shop}");
        let successes = shop.lines().count() - 1;
        assert_eq!(bank.lines().count(), successes + charges_beyond_successes, "{point}: {bank}");
    }
}

#[requires("python3", "curl")]
#[test]
fn a_sweep_finds_a_retry_after_an_error_and_accepts_an_idempotency_key() {
    let sweep = |service: &TempDir| {
        let mut command = labrys(service.path(), "sim --system . --seed 1 --finally");
        finish(command.args(["sh check.sh", "--"]).args(DRIVER.split(' ')))
    };
    sweep(&service(SHOP))
        .expect_code(INVALID)
        .expect_words(&["charged twice", "gets an error after its request takes effect"]);
    sweep(&service(&SHOP.replace("\"no\"", "\"yes\""))).expect_code(0);
}
