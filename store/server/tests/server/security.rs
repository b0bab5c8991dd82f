//! Mutual TLS and tokens, for clients and peers.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Instant;

use crate::common::process::{Node, binary, free_address, refused};
use crate::common::{TIMEOUT, block_on};
use labrys_store::api::node_client::NodeClient;
use labrys_store::security::{Security, SecurityFiles};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
};
use tonic::{Code, Request, Status};

const SECRET: &str = "the-quick-brown-fox";

fn written(directory: &Path, name: &str, content: &str) -> Option<PathBuf> {
    let file = directory.join(name);
    fs::write(&file, content).unwrap();
    Some(file)
}

/// A certificate authority generated per test, because checked-in certificates would eventually
/// expire.
struct Authority {
    directory: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new(directory: &Path, name: &str) -> Authority {
        let directory = directory.join(name);
        fs::create_dir_all(&directory).unwrap();
        let mut parameters = CertificateParams::new(Vec::new()).unwrap();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        written(&directory, "ca.pem", &parameters.self_signed(&key).unwrap().pem());
        Authority { directory, issuer: Issuer::new(parameters, key) }
    }

    /// Issues a certificate for `hosts` and returns its files.
    fn sign(&self, name: &str, hosts: &[&str]) -> SecurityFiles {
        self.sign_for(name, hosts, Vec::new())
    }

    /// Like `sign`, but restricts the certificate to `usages`, unless that is empty.
    fn sign_for(
        &self,
        name: &str,
        hosts: &[&str],
        usages: Vec<ExtendedKeyUsagePurpose>,
    ) -> SecurityFiles {
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let mut parameters = CertificateParams::new(hosts).unwrap();
        parameters.extended_key_usages = usages;
        parameters.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let certificate = parameters.signed_by(&key, &self.issuer).unwrap();
        SecurityFiles {
            tls_certificate: written(&self.directory, &format!("{name}.pem"), &certificate.pem()),
            tls_key: written(&self.directory, &format!("{name}.key"), &key.serialize_pem()),
            tls_ca: Some(self.directory.join("ca.pem")),
            token_file: None,
        }
    }
}

/// Returns the command-line flags for these files.
fn flags(files: &SecurityFiles) -> Vec<String> {
    let pairs = [
        ("--tls-certificate", &files.tls_certificate),
        ("--tls-key", &files.tls_key),
        ("--tls-ca", &files.tls_ca),
        ("--token-file", &files.token_file),
    ];
    let named = pairs.into_iter().filter_map(|(flag, file)| file.as_ref().map(|file| (flag, file)));
    named.flat_map(|(flag, file)| [flag.to_owned(), file.display().to_string()]).collect()
}

/// Node processes, each with its own credentials.
struct Nodes {
    addresses: Vec<String>,
    processes: Vec<Node>,
    _directory: tempfile::TempDir,
}

impl Nodes {
    fn start(files: &[&SecurityFiles]) -> Nodes {
        Nodes::start_with(files, &[])
    }

    fn start_with(files: &[&SecurityFiles], more_flags: &[String]) -> Nodes {
        let directory = tempfile::tempdir().unwrap();
        let addresses: Vec<String> = files.iter().map(|_| free_address()).collect();
        let peers: Vec<String> =
            (1..).zip(&addresses).map(|(id, address)| format!("{id}={address}")).collect();
        let processes = (1..).zip(files).map(|(id, files)| {
            let mut command = binary();
            // Log at debug level, to check that no line contains the secret.
            command.env("LABRYS_LOG", "debug").args([
                "--id",
                &id.to_string(),
                "--peers",
                &peers.join(","),
            ]);
            command
                .arg("--data-dir")
                .arg(directory.path().join(format!("node-{id}")))
                .args(flags(files));
            command.args(more_flags);
            Node::spawn(command)
        });
        Nodes { processes: processes.collect(), addresses, _directory: directory }
    }

    /// Runs `ctl` with these credentials.
    fn ctl(&self, files: &SecurityFiles, timeout_ms: &str, verb: &[&str]) -> Output {
        let mut command = binary();
        command.args(["ctl", "--timeout-ms", timeout_ms, "--endpoints", &self.addresses.join(",")]);
        command.args(flags(files)).args(verb).output().unwrap()
    }

    /// Runs a `ctl` command that must succeed, and returns its output.
    fn done(&self, files: &SecurityFiles, verb: &[&str]) -> String {
        let done = self.ctl(files, "30000", verb);
        assert!(done.status.success(), "{verb:?}: {}", String::from_utf8_lossy(&done.stderr));
        String::from_utf8(done.stdout).unwrap()
    }
}

#[test]
fn invalid_credential_files_are_reported() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, content: &str| written(directory.path(), name, content);
    let authority = Authority::new(directory.path(), "authority");
    let good = authority.sign("good", &["localhost"]);
    let other = authority.sign("other", &["localhost"]);
    let certificate = fs::read_to_string(good.tls_certificate.as_ref().unwrap()).unwrap();
    let cut = file("cut", &certificate[..certificate.len() / 2]);
    let nonsense = file("nonsense", "or not\n");
    let missing = Some(directory.path().join("missing"));
    let base = ["--id", "1", "--peers", "1=127.0.0.1:1", "--data-dir", "/nonexistent/labrys"];
    for (files, expected) in [
        (
            SecurityFiles { tls_certificate: missing.clone(), ..good.clone() },
            "missing: No such file",
        ),
        (
            SecurityFiles { tls_certificate: nonsense.clone(), ..good.clone() },
            "`BEGIN CERTIFICATE`",
        ),
        (SecurityFiles { tls_certificate: cut, ..good.clone() }, "--tls-certificate"),
        (SecurityFiles { tls_certificate: None, ..good.clone() }, "--tls-certificate"),
        (SecurityFiles { tls_key: good.tls_certificate.clone(), ..good.clone() }, "`PRIVATE KEY`"),
        (SecurityFiles { tls_key: other.tls_key, ..good.clone() }, "keys may not be consistent"),
        (SecurityFiles { tls_key: None, ..good.clone() }, "--tls-key"),
        (SecurityFiles { tls_ca: nonsense, ..good.clone() }, "--tls-ca"),
        (SecurityFiles { tls_ca: None, ..good.clone() }, "--tls-ca"),
        (
            SecurityFiles { tls_ca: good.tls_ca.clone(), ..SecurityFiles::default() },
            "--tls-certificate",
        ),
        (SecurityFiles { token_file: missing, ..good.clone() }, "--token-file"),
        (SecurityFiles { token_file: file("empty", " \n"), ..good.clone() }, "one word"),
        (SecurityFiles { token_file: file("words", "open sesame\n"), ..good }, "one word"),
    ] {
        let flags = flags(&files);
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let (code, text) = refused(&[&base[..], &flags].concat());
        assert_eq!(code, 2, "{text}");
        assert!(
            text.contains(expected) && !text.contains("sesame"),
            "`{expected}` is not in: {text}"
        );
    }
}

/// This also tests authentication between peers: the three nodes reach a quorum only if they accept
/// each other's credentials.
#[test]
fn client_needs_both_the_certificate_and_the_token() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "authority");
    let stranger = Authority::new(directory.path(), "stranger");
    let token = written(directory.path(), "token", &format!("{SECRET}\n"));
    let wrong = written(directory.path(), "wrong", "the-quick-brown-fix\n");
    let node =
        SecurityFiles { token_file: token.clone(), ..authority.sign("node", &["127.0.0.1"]) };
    let user = SecurityFiles { token_file: token.clone(), ..authority.sign("user", &[]) };
    let nodes = Nodes::start(&[&node, &node, &node]);

    // These commands use different kinds of connection.
    for verb in [&["put", "x", "1"][..], &["status"], &["members", "list"]] {
        nodes.done(&user, verb);
    }

    let plaintext = SecurityFiles { token_file: token.clone(), ..SecurityFiles::default() };
    let anonymous = SecurityFiles { tls_certificate: None, tls_key: None, ..user.clone() };
    let foreign = SecurityFiles {
        token_file: token,
        tls_ca: node.tls_ca.clone(),
        ..stranger.sign("foreign", &[])
    };
    let wrong_ca = SecurityFiles { tls_ca: stranger.sign("other", &[]).tls_ca, ..user.clone() };
    for (files, expected) in [
        (SecurityFiles { token_file: None, ..user.clone() }, "missing token"),
        (SecurityFiles { token_file: wrong, ..user.clone() }, "wrong token"),
        (plaintext, "the other side may require TLS"),
        (anonymous, "the other side requires a certificate"),
        (foreign, "the CA of the other side has not signed the certificate"),
        (wrong_ca, "the CA in --tls-ca has not signed the certificate"),
    ] {
        let deadline = Instant::now() + TIMEOUT;
        // `ctl` reports the error of its last attempt, which its timeout may cut short.
        loop {
            let refused = nodes.ctl(&files, "1000", &["put", "stolen", "1"]);
            let text = String::from_utf8(refused.stderr).unwrap();
            assert!(!refused.status.success() && !text.contains("quick"), "{expected}: {text}");
            if text.contains(expected) {
                break;
            }
            assert!(Instant::now() < deadline, "`{expected}` is not in: {text}");
        }
    }
    assert!(nodes.done(&user, &["get", "stolen"]).contains("\"value\":null"));
    assert!(!format!("{:?}", Security::load(&user).unwrap()).contains(SECRET));
    for node in nodes.processes {
        node.signal(nix::sys::signal::Signal::SIGTERM);
        let (lines, _) = node.event_matching("stopped", |_| true);
        assert!(lines.len() > 10 && !lines.iter().any(|line| line.contains(SECRET)), "{lines:?}");
    }
}

/// One of three nodes has a different token or no TLS. The others continue without it, and both
/// sides log the reason.
#[test]
fn peer_with_other_credentials_is_refused_and_both_sides_log_why() {
    let directory = tempfile::tempdir().unwrap();
    let signed = Authority::new(directory.path(), "authority").sign("node", &["127.0.0.1"]);
    let token = |name: &str, secret: &str| written(directory.path(), name, secret);
    let node = SecurityFiles { token_file: token("token", SECRET), ..signed.clone() };
    let other_token = SecurityFiles { token_file: token("other", "another"), ..signed };
    let plaintext =
        SecurityFiles { token_file: node.token_file.clone(), ..SecurityFiles::default() };
    for (outsider, node_error, outsider_error) in [
        (&other_token, "wrong token", "wrong token"),
        (&plaintext, "uses plaintext", "may require TLS"),
    ] {
        let mut nodes = Nodes::start(&[&node, &node, outsider]);
        for (process, peer, expected) in
            [(0, 3, node_error), (1, 3, node_error), (2, 1, outsider_error)]
        {
            let is_of_peer = |line: &serde_json::Value| line["peer"] == peer;
            let (_, line) = nodes.processes[process].event_matching("peer_refused", is_of_peer);
            assert!(line["error"].as_str().unwrap().contains(expected), "{line}");
        }
        nodes.addresses.pop();
        nodes.done(&node, &["put", "x", "1"]);
    }
}

/// Opens a Raft stream to `address` with the credentials in `files` and the given headers.
fn deliver(
    address: &str,
    files: &SecurityFiles,
    headers: &[(&'static str, &str)],
) -> Result<(), Status> {
    let security = Security::load(files).unwrap();
    let endpoint = security.endpoint(address).unwrap();
    let mut request = Request::new(tokio_stream::once(Vec::new()));
    for (name, value) in headers {
        request.metadata_mut().insert(*name, value.parse().unwrap());
    }
    block_on(async {
        let mut client =
            NodeClient::with_interceptor(endpoint.connect().await.unwrap(), security.token());
        client.deliver(request).await.map(drop)
    })
}

#[test]
fn a_client_certificate_does_not_authorize_raft_traffic() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "authority");
    let node = authority.sign("node", &["127.0.0.1"]);
    let nameless = authority.sign("nameless", &[]);
    let other_host = authority.sign("other-host", &["10.9.9.9"]);
    let client_only =
        authority.sign_for("client", &["127.0.0.1"], vec![ExtendedKeyUsagePurpose::ClientAuth]);
    let nodes = Nodes::start(&[&node]);
    nodes.done(&client_only, &["put", "x", "1"]);
    let claim = |id, address| [("labrys-node", id), ("labrys-address", address)];
    for (files, headers) in [
        (&nameless, &[][..]),
        (&nameless, &claim("9", "127.0.0.1:1")),
        (&client_only, &claim("9", "127.0.0.1:1")),
        (&other_host, &claim("1", "10.9.9.9:1")),
    ] {
        let status = deliver(&nodes.addresses[0], files, headers).unwrap_err();
        assert_eq!(status.code(), Code::Unauthenticated, "{status}");
    }
    // With a node's certificate, even an unknown sender is accepted: it could be a leader that was
    // added to the cluster later.
    deliver(&nodes.addresses[0], &node, &claim("9", "127.0.0.1:1")).unwrap();
}

#[test]
fn the_client_token_does_not_authorize_raft_traffic_if_there_is_a_peer_token() {
    let directory = tempfile::tempdir().unwrap();
    let files = SecurityFiles {
        token_file: written(directory.path(), "token", SECRET),
        ..SecurityFiles::default()
    };
    let peer_token = written(directory.path(), "peer-token", "peers-only").unwrap();
    let nodes = Nodes::start_with(
        &[&files, &files],
        &[format!("--peer-token-file={}", peer_token.display())],
    );
    nodes.done(&files, &["put", "x", "1"]);
    let guess = format!("Bearer {SECRET}");
    for (headers, expected) in [
        (&[][..], "missing peer token"),
        (&[("labrys-peer-authorization", guess.as_str())], "wrong peer token"),
    ] {
        let status = deliver(&nodes.addresses[0], &files, headers).unwrap_err();
        assert!(
            status.code() == Code::Unauthenticated && status.message().contains(expected),
            "{status}"
        );
    }
}
