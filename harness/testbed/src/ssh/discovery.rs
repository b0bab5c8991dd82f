//! Completes an inventory of which only the names that ssh knows are given: it asks the machines
//! for their addresses, and whether they need `sudo`.

use std::io::Write as _;
use std::net::IpAddr;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, anyhow, bail};
use labrys_config::error::usage;
use labrys_config::inventory::{Inventory, Login, Obstacle, Unavailable};

use super::awaited::Awaited;
use super::command::{SSH, START, arguments, explain};
use super::configuration::Configuration;
use crate::process::in_parallel;

/// It follows [`START`]. `ip` may be in a directory that only root's `PATH` has.
const SCRIPT: &str = r#"echo "reached $SSH_CONNECTION"
    [ "$(id -u)" = 0 ] || ! sudo -n true < /dev/null 2> /dev/null || echo sudo
    PATH=$PATH:/usr/sbin:/sbin ip -o -4 address show up scope global"#;

/// What a machine says about itself.
#[derive(Debug, Default)]
struct Answer {
    needs_sudo: bool,
    /// Its own address of the ssh connection. Behind NAT, that is not the one that ssh has used.
    reached: Option<IpAddr>,
    /// Each with the length of its network's prefix.
    addresses: Vec<(IpAddr, u32)>,
}

impl Answer {
    fn parse(output: &str) -> Answer {
        let mut answer = Answer::default();
        for line in output.rsplit_once(START).map_or("", |(_, ours)| ours).lines() {
            match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
                ["sudo"] => answer.needs_sudo = true,
                ["reached", _, _, address, _] => answer.reached = address.parse().ok(),
                [_, _, "inet", network, ..] => {
                    let (address, bits) = network.split_once('/').unwrap_or((network, "32"));
                    answer.addresses.extend(address.parse().ok().zip(bits.parse().ok()));
                }
                _ => {}
            }
        }
        answer
    }

    fn has(&self, address: IpAddr) -> bool {
        self.reached == Some(address) || self.addresses.iter().any(|(own, _)| *own == address)
    }
}

fn ask(login: &Login) -> Result<Answer> {
    let _awaited = Awaited::login(&login.name);
    let configuration = Configuration::of(login);
    let mut ssh = Command::new(SSH);
    ssh.args(arguments(login, configuration.first_patience()));
    let mut child =
        (ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn())
            .context("`ssh` cannot be started: install it (sudo apt-get install openssh-client)")?;
    // If this fails, ssh has exited, and its output says why.
    let _ =
        child.stdin.take().map(|mut input| writeln!(input, "{{ echo; echo {START}; {SCRIPT}; }}"));
    let output = child.wait_with_output()?;
    let printed = String::from_utf8_lossy(&output.stdout);
    if printed.contains(START) {
        return Ok(Answer::parse(&printed));
    }
    let (message, is_final) =
        explain(&configuration.applied_to(login), &String::from_utf8_lossy(&output.stderr));
    if is_final {
        bail!(message);
    }
    Err(Unavailable { obstacle: Obstacle::Unready, message }.into())
}

/// Completes the inventory of `--hosts n1,n2,n3`. Does nothing to one from a file.
///
/// # Errors
/// A machine cannot be reached, or the nodes could use several networks or none.
pub fn discover(inventory: &mut Inventory) -> Result<()> {
    if !std::mem::take(&mut inventory.has_only_names) {
        return Ok(());
    }
    let logins = |inventory: &Inventory| -> Vec<Login> {
        inventory.machines.iter().map(|machine| inventory.login(machine)).collect()
    };
    // Host keys are always checked, so they must be kept somewhere.
    if logins(inventory).iter().any(|login| Configuration::of(login).forgets_host_key()) {
        inventory.known_hosts = std::env::home_dir().map(|home| home.join(".ssh/known_hosts"));
    }
    let answers: Result<Vec<Answer>> = in_parallel(&logins(inventory), ask).into_iter().collect();
    let answers = answers?;
    for (machine, answer) in inventory.machines.iter_mut().zip(&answers) {
        machine.sudo = answer.needs_sudo.then_some(true);
    }
    if inventory.machines.iter().any(|machine| machine.address.is_empty()) {
        let mut networks = networks(&answers);
        let is_given = |addresses: &Vec<IpAddr>| {
            let mut given = inventory.machines.iter().zip(addresses);
            given.all(|(machine, own)| {
                machine.address.parse() == Ok(*own) || machine.address.is_empty()
            })
        };
        networks.retain(is_given);
        let [addresses] = &networks[..] else {
            return Err(usage(anyhow!(question(inventory, &networks))));
        };
        for (machine, address) in inventory.machines.iter_mut().zip(addresses) {
            machine.address = address.to_string();
        }
    }
    Ok(())
}

/// Returns each way to give every machine an address that no other has, all in one network. If ssh
/// has reached each at such an address, that is the only way: they may well be routed.
fn networks(answers: &[Answer]) -> Vec<Vec<IpAddr>> {
    let is_own = |address: &IpAddr| {
        !address.is_loopback() && answers.iter().filter(|it| it.has(*address)).count() == 1
    };
    let reached = answers.iter().map(|answer| answer.reached.filter(is_own));
    if let Some(addresses) = reached.collect() {
        return vec![addresses];
    }
    let network_of = |&(address, bits): &(IpAddr, u32)| match address {
        IpAddr::V4(address) => (address.to_bits().unbounded_shr(32_u32.saturating_sub(bits)), bits),
        IpAddr::V6(_) => (0, 0),
    };
    let members = |first: &(IpAddr, u32)| {
        let is_member = |it: &&(IpAddr, u32)| network_of(it) == network_of(first) && is_own(&it.0);
        answers.iter().map(|answer| Some(answer.addresses.iter().find(is_member)?.0)).collect()
    };
    let mut all: Vec<Vec<IpAddr>> = answers[0].addresses.iter().filter_map(members).collect();
    all.dedup();
    all
}

fn question(inventory: &Inventory, networks: &[Vec<IpAddr>]) -> String {
    let flag = |addresses: &[String]| {
        let names = inventory.machines.iter().map(|machine| inventory.login(machine).target);
        let pairs: Vec<_> = names.zip(addresses).map(|(name, it)| format!("{name}={it}")).collect();
        format!("--hosts {}", pairs.join(","))
    };
    if networks.is_empty() {
        let unknown = vec!["ADDRESS".to_owned(); inventory.machines.len()];
        return format!(
            "the machines share no network in which each has an address of its own. Give them \
             one, or say where the nodes reach each other: {}",
            flag(&unknown)
        );
    }
    let choice = |addresses: &Vec<IpAddr>| {
        flag(&addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>())
    };
    let choices: Vec<String> = networks.iter().map(choice).collect();
    format!(
        "the machines share several networks. Which should the nodes use?\n{}",
        choices.join("\n")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each machine is the address at which it was reached, followed by its networks.
    fn choices(machines: &[&str]) -> Vec<String> {
        let answer = |machine: &&str| {
            let mut words = machine.split(' ');
            let reached =
                format!("noise\n{START}\nreached 1.1.1.1 5 {} 22\n", words.next().unwrap());
            let lines: String =
                words.map(|it| format!("2: eth0    inet {it} scope global\n")).collect();
            Answer::parse(&(reached + &lines))
        };
        let all = networks(&machines.iter().map(answer).collect::<Vec<_>>());
        all.iter().map(|addresses| format!("{addresses:?}")).collect()
    }

    #[test]
    fn nodes_use_the_addresses_of_ssh_unless_nat_has_made_those_equal() {
        let docker = "172.17.0.1/16";
        let cloud =
            [format!("10.0.1.5 10.0.1.5/24 {docker}"), format!("10.0.2.9 10.0.2.9/32 {docker}")];
        assert_eq!(choices(&[&cloud[0], &cloud[1]]), ["[10.0.1.5, 10.0.2.9]"]);
        let nat = "10.0.2.15 10.0.2.15/24";
        let vagrant = [11, 12].map(|host| format!("{nat} {docker} 192.168.56.{host}/24"));
        assert_eq!(choices(&[&vagrant[0], &vagrant[1]]), ["[192.168.56.11, 192.168.56.12]"]);
        let two = [format!("{} 10.5.0.1/16", vagrant[0]), format!("{} 10.5.7.2/16", vagrant[1])];
        assert_eq!(choices(&[&two[0], &two[1]]).len(), 2);
        assert!(choices(&[nat, nat]).is_empty());
    }
}
