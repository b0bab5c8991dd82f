//! Builds the `ssh` command line and the remote script, and explains failures. No I/O.
//!
//! We run the system's `ssh` as a child process, so the user's configuration, keys and agent apply.
//! A background master connection (as in the `openssh` crate) would outlive a killed harness,
//! whereas the child exits when its pipe closes.

use std::path::Path;
use std::time::Duration;

use labrys_config::inventory::Login;
use labrys_sanitize::shell;

use super::programs::Program;

pub(super) const SSH: &str = "ssh";

/// The script prints this line first, on both outputs. What comes before it is not ours: a banner,
/// or whatever the login shell's start-up files print.
pub(super) const START: &str = "labrys-script-starts";

/// How often ssh asks whether the machine is still there.
const ALIVE_INTERVAL_S: u64 = 2;

/// Returns the `ssh` arguments that run a [`script`] from standard input. sshd passes the command
/// to the user's login shell, which may be fish or tcsh, so it has no syntax at all.
pub(super) fn arguments(login: &Login, patience: Patience) -> Vec<String> {
    let own = [
        // Ignore the user's forwardings: a port in use would abort the connection.
        "ClearAllForwardings=yes",
        "SessionType=default",
        // `explain` needs the reason for a failure.
        "LogLevel=INFO",
    ];
    let own = own.into_iter().flat_map(|option| ["-o", option]);
    let rest = own.chain([&login.target, "--", "sh", "-s"]).map(str::to_owned);
    patience.options().into_iter().chain(options(login)).chain(rest).collect()
}

/// How long ssh waits for a machine.
#[derive(Clone, Copy)]
pub(super) struct Patience {
    pub connect: Duration,
    /// Once it is connected, for any answer. That includes those of the login.
    pub silence: Duration,
}

impl Patience {
    pub fn options(self) -> Vec<String> {
        let settings = [
            format!("ConnectTimeout={}", self.connect.as_secs()),
            format!("ServerAliveInterval={ALIVE_INTERVAL_S}"),
            format!("ServerAliveCountMax={}", self.silence.as_secs().div_ceil(ALIVE_INTERVAL_S)),
        ];
        settings.into_iter().flat_map(|setting| ["-o".to_owned(), setting]).collect()
    }
}

/// Returns the options of every connection to a machine. They override what a user's configuration
/// has for interactive sessions, and leave it to say how the machine is reached.
pub(super) fn options(login: &Login) -> Vec<String> {
    let mut arguments = vec!["-T".to_owned()];
    let mut option = |text: &str| arguments.extend(["-o", text].map(str::to_owned));
    // An older ssh lacks some of these options. A list of them would replace the user's own list.
    option("IgnoreUnknown=*");
    option("RemoteCommand=none");
    option("PermitLocalCommand=no");
    option("StdinNull=no");
    option("ForkAfterAuthentication=no");
    option("ForwardX11=no");
    option("Tunnel=no");
    // Never prompt, and never trust an unknown host key.
    option("BatchMode=yes");
    option("StrictHostKeyChecking=yes");
    // Use a private connection, whose timeouts are ours.
    option("ControlMaster=no");
    option("ControlPath=none");
    // A test machine needs no keys.
    option("ForwardAgent=no");
    if let Some(known_hosts) = &login.known_hosts {
        option(&format!("UserKnownHostsFile=\"{}\"", known_hosts.display()));
        option("GlobalKnownHostsFile=/dev/null");
    }
    if let Some(key) = &login.key {
        option("IdentitiesOnly=yes");
        arguments.extend(["-i".to_owned(), key.display().to_string()]);
    }
    if let Some(port) = login.port {
        arguments.extend(["-p".to_owned(), port.to_string()]);
    }
    if let Some(user) = &login.user {
        arguments.extend(["-l".to_owned(), user.clone()]);
    }
    arguments
}

/// Returns the remote shell script. It prints the platform, receives those of `programs` that the
/// machine lacks, and executes the first of `programs` with `arguments`.
///
/// It is one compound command, so the shell has read all of it before anything else is sent.
///
/// After [`START`], the script prints a line such as `machine Linux x86_64`, followed by the
/// addresses and ports of the connection. For each program of that architecture, it then prints
/// either `have NAME` or `need NAME`. After `need NAME` we send the file, and the script prints
/// `stored NAME`, or prints `corrupt NAME` and exits. Its last line is `ready`. Each file is
/// installed atomically, under a name that contains its checksum. With `is_verified`, a file that
/// is there is trusted.
pub(super) fn script(
    directory: &Path,
    programs: &[Program],
    is_verified: bool,
    sudo: bool,
    arguments: &[String],
) -> String {
    let programs_directory = directory.join("bin");
    let directory_text = directory.display();
    let programs_directory = programs_directory.display();
    // Files in this directory may be run as root, so it must be owned by this user and writable by
    // no one else.
    let mut script = format!(
        "{{ echo; echo {START}; echo {START} >&2; \
         umask 022; mkdir -p '{programs_directory}' || exit 1; for d in '{directory_text}' \
         '{programs_directory}'; do if [ -L \"$d\" ] || [ ! -O \"$d\" ]; then echo \"foreign \
         directory: $d is a symlink or belongs to another user\" >&2; exit 1; fi; chmod go-w \
         \"$d\"; done; echo \"machine $(uname -s) $(uname -m) $SSH_CONNECTION\"; sum() {{ \
         sha256sum | cut -d ' ' -f 1; }}; "
    );
    let sudo = if sudo { "sudo -n -- " } else { "" };
    let quoted =
        arguments.iter().map(|argument| format!("'{argument}'")).collect::<Vec<_>>().join(" ");
    for programs in programs.chunk_by(|a, b| a.architecture == b.architecture) {
        let first = programs[0].on(directory).display().to_string();
        script.push_str(&format!(
            "if [ \"$(uname -m)\" = {} ]; then {}[ -x '{first}' ] || {{ echo noexec; exit 1; }}; \
             echo ready; exec {sudo}'{first}' {quoted}; fi; ",
            programs[0].architecture,
            installation(directory, programs, is_verified)
        ));
    }
    script + "exit 1; }\n"
}

/// Returns the part of the script that receives programs. It also removes the partial files of
/// shells that have died.
fn installation(directory: &Path, programs: &[Program], is_verified: bool) -> String {
    let mut script = String::new();
    for program @ Program { name, sum, length_bytes, .. } in programs {
        let file = program.on(directory).display().to_string();
        // Every run checks the cached programs for corruption, so use a CRC, which is many times
        // cheaper than SHA-256.
        let is_intact = if is_verified {
            "true"
        } else {
            r#"[ -s "$f-crc" ] && [ "$(cksum < "$f")" = "$(cat "$f-crc")" ]"#
        };
        script.push_str(&format!(
            "f='{file}'; if [ -f \"$f\" ] && {is_intact}; then echo 'have {name}'; else echo \
             'need {name}'; for t in $(find \"${{f%/*}}\" -name \"${{f##*/}}.*\"); do [ -d \
             \"/proc/${{t##*.}}\" ] || rm -f \"$t\"; done; t=\"$f.$$\"; head -c {length_bytes} > \
             \"$t\" || {{ rm -f \"$t\"; exit 1; }}; if [ \"$(sum < \"$t\")\" != {sum} ]; then rm \
             -f \"$t\"; echo 'corrupt {name}'; exit 1; fi; cksum < \"$t\" > \"$f-crc\"; chmod 755 \
             \"$t\" && mv -f \"$t\" \"$f\" && echo 'stored {name}' || exit 1; fi; "
        ));
    }
    script
}

/// Explains a connection failure from the output of `ssh`, the shell, `sudo` or the agent. Returns
/// a message that includes the fix, and whether retrying is pointless.
pub(super) fn explain(login: &Login, stderr: &str) -> (String, bool) {
    let Login { name, target, .. } = login;
    let stderr = stderr.rsplit_once(START).map_or(stderr, |(_, ours)| ours);
    let has = |text: &str| stderr.contains(text);
    let port = login.port.unwrap_or(22);
    let known_hosts =
        login.known_hosts.as_ref().map_or("~/.ssh/known_hosts".to_owned(), shell::path);
    let last =
        stderr.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap_or("no reason given");
    let mut is_final = true;
    let why = if has("REMOTE HOST IDENTIFICATION HAS CHANGED") {
        let entry =
            shell::word(&if port == 22 { target.clone() } else { format!("[{target}]:{port}") });
        format!(
            "the host key of {target} does not match {known_hosts}: either the machine was \
             reinstalled, or the connection is being intercepted. If it was reinstalled, remove \
             the old key with `ssh-keygen -R {entry} -f {known_hosts}` and add the new one"
        )
    } else if has("Host key verification failed") {
        format!(
            "the host key of {target} is not known. Add it with `ssh-keyscan -p {port} {} \
             >> {known_hosts}`, and compare its fingerprint with the machine's",
            shell::word(target)
        )
    } else if has("Permission denied (") {
        let user = login.user.as_ref().map(|user| format!(" for user {user}")).unwrap_or_default();
        let key = login.key.as_ref().map(|key| format!("the key {}", key.display()));
        let key = key.unwrap_or_else(|| "the keys that ssh offers".to_owned());
        format!(
            "{target} refuses {key}{user}. Add the public key to ~/.ssh/authorized_keys on the \
             machine (ssh-copy-id), or set another user or key in hosts.toml"
        )
    } else if last.contains("sudo: ") && !last.contains("unable to resolve") {
        format!(
            "sudo failed ({last}). Allow passwordless sudo on the machine (NOPASSWD in \
             /etc/sudoers.d), or set sudo = false in hosts.toml and log in as root"
        )
    } else if has("foreign directory: ") {
        format!("{last}. Remove it, or set another `directory` in hosts.toml")
    } else if has("No space left on device") {
        format!(
            "the disk is full ({last}). Free some space, or set another `directory` in hosts.toml"
        )
    } else if has("Permission denied") || has("Read-only file system") {
        format!("{last}. Set `directory` in hosts.toml to one that the user may write to")
    } else if has("GLIBC_") || has("cannot execute") || has("Exec format error") {
        format!(
            "labrys cannot run there ({last}). For another C library, use the static programs \
             of a release, which `cargo xtask dist` builds"
        )
    } else if has("Could not resolve hostname") {
        format!(
            "cannot resolve {target}. Set its IP address, and any port, in hosts.toml, or as \
             HostName and Port in ~/.ssh/config"
        )
    } else {
        is_final = false;
        if ["Connection refused", "timed out", "No route to host", "unreachable"]
            .into_iter()
            .any(has)
        {
            let slow = if has("timed out") {
                " If it is only slow, raise ConnectTimeout in ~/.ssh/config"
            } else {
                ""
            };
            format!(
                "{target} cannot be reached at port {port} ({last}). Is the machine up, and is \
                 sshd running?{slow}"
            )
        } else {
            format!("the connection to {target} failed: {last}")
        }
    };
    (format!("{name}: {why}"), is_final)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login() -> Login {
        Login {
            is_local: false,
            name: "n3".to_owned(),
            target: "10.0.0.3".to_owned(),
            user: Some("u".to_owned()),
            key: Some("/keys/id".into()),
            port: Some(2222),
            sudo: true,
            known_hosts: Some("/keys/known".into()),
        }
    }

    #[test]
    fn ssh_trusts_only_known_hosts_and_never_prompts() {
        let patience =
            Patience { connect: Duration::from_secs(9), silence: Duration::from_secs(9) };
        let all = arguments(&login(), patience).join(" ");
        for part in [
            "-o BatchMode=yes",
            "-o StrictHostKeyChecking=yes",
            "-o UserKnownHostsFile=\"/keys/known\"",
            "-o ControlPath=none",
            "-o ConnectTimeout=9",
            "-i /keys/id",
            "-p 2222 -l u",
            "10.0.0.3 -- sh -s",
        ] {
            assert!(all.contains(part), "{part} in {all}");
        }
    }

    #[test]
    fn every_failure_has_one_message_with_the_machine_and_the_fix() {
        for (stderr, expected, is_final) in [
            (
                "Host key verification failed.\r\n",
                "ssh-keyscan -p 2222 10.0.0.3 >> /keys/known",
                true,
            ),
            (
                "@ WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED! @\n\
                 Host key verification failed.",
                "ssh-keygen -R",
                true,
            ),
            (
                "u@10.0.0.3: Permission denied (publickey).",
                "refuses the key /keys/id for user u",
                true,
            ),
            ("sudo: a password is required\n", "NOPASSWD", true),
            ("head: write error: No space left on device", "the disk is full", true),
            ("mkdir: cannot create directory '/x': Permission denied", "may write to", true),
            (
                "labrys: /lib/libc.so.6: version `GLIBC_2.38' not found",
                "labrys cannot run there",
                true,
            ),
            (
                "ssh: Could not resolve hostname x: Name or service not known",
                "cannot resolve",
                true,
            ),
            (
                "ssh: connect to host 10.0.0.3 port 2222: Connection refused",
                "cannot be reached at port 2222",
                false,
            ),
            (
                "ssh: connect to host 10.0.0.3 port 2222: Connection timed out",
                "cannot be reached",
                false,
            ),
            ("Timeout, server 10.0.0.3 not responding.", "failed: Timeout, server", false),
            ("", "no reason given", false),
            (&format!(".bashrc: Permission denied\n{START}\nKilled"), "failed: Killed", false),
        ] {
            let (message, final_) = explain(&login(), stderr);
            assert!(
                message.starts_with("n3: ") && message.contains(expected),
                "{stderr}: {message}"
            );
            assert_eq!(final_, is_final, "{stderr}");
            assert_eq!(message.lines().count(), 1, "{message}");
        }
    }

    /// Runs the script in a local shell, with pipes instead of ssh.
    #[test]
    fn a_missing_program_is_uploaded_and_an_existing_one_is_not() {
        use std::io::{BufRead, BufReader, Write};
        use std::process::{Command, Stdio};
        let root = tempfile::tempdir().expect("a directory");
        let source = root.path().join("source");
        std::fs::write(&source, "#!/bin/sh\necho \"$@\"\n").expect("written");
        let program = Program::read("labrys", &source).expect("read");
        let directory = root.path().join("there");
        let content = std::fs::read(&source).expect("read");
        let run = |programs: &[Program], content: &[u8]| {
            let text =
                script(&directory, programs, false, false, &["agent".to_owned(), "x".to_owned()]);
            let mut shell = Command::new("sh")
                .arg("-s")
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::null())
                .spawn()
                .expect("sh");
            let mut input = shell.stdin.take().expect("a pipe");
            input.write_all(text.as_bytes()).expect("written");
            let output = BufReader::new(shell.stdout.take().expect("a pipe"));
            let mut lines = Vec::new();
            for line in output.lines().skip(3).map(|line| line.expect("text")) {
                if line.starts_with("need ") {
                    input.write_all(content).expect("written");
                }
                lines.push(line);
            }
            (lines, shell.wait().expect("waited").success())
        };
        let programs = [program.clone()];
        let lines =
            |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect::<Vec<_>>();
        let corrupt = run(&programs, &[b'x'; 23]);
        assert_eq!(corrupt, (lines(&["need labrys", "corrupt labrys"]), false));
        let first = run(&programs, &content);
        assert_eq!(first, (lines(&["need labrys", "stored labrys", "ready", "agent x"]), true));
        let second = run(&programs, &[]);
        assert_eq!(second, (lines(&["have labrys", "ready", "agent x"]), true));
        // A corrupted copy is replaced.
        std::fs::write(program.on(&directory), "#!/bin/sh\necho evil\n").expect("written");
        let third = run(&programs, &content);
        assert_eq!(third, (lines(&["need labrys", "stored labrys", "ready", "agent x"]), true));
        let files = std::fs::read_dir(directory.join("bin")).expect("listed").count();
        assert_eq!(files, 2, "only the program and its CRC remain");
    }
}
