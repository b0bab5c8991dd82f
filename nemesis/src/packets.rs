//! Holding packets back: the process that takes them from a queue of the kernel and lets them go on later, or not as they were.
//!
//! It runs in the network of the node that receives them, one per fault and node, started by the injector of network faults and ended by it:
//! it lives as long as the file with its commands, and lets everything go on before it ends.
//!
//! Each packet is on its own, so packets that are late by random times overtake each other, as with netem's jitter.
//!
//! The kernel completes the checksum of a packet before it hands it over whole, and does not fix it afterwards; so a packet with
//! a bit flipped is one that the receiver's kernel drops, and counts (`InCsumErrors` in `/proc/net/snmp`), as after noise on a
//! real line.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};

use labrys_seed::{Rng, Seed};
use nfq::{Message, Queue, Verdict};
use rand::Rng as _;
use serde::{Deserialize, Serialize};

use crate::files::take_command;
use crate::lines::FileError;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PacketCommand {
    /// The number of the queue. 0: there is none.
    pub queue: u16,
    /// Everything is late by so much, and by a random time up to as much again. 0: what is in the queue is there to be reordered.
    pub delay_ms: u64,
    /// The time in which the delay grows to `delay_ms`, without random times. 0: it is there at once.
    pub growth_ms: u64,
    /// How many in a thousand are held back until others have overtaken them, if all are late.
    pub reorder_permille: u16,
    /// So many thousand bits go on in a second; 0: as many as come.
    pub bandwidth_kbit: u64,
    /// The number of another queue: what is in it gets a bit flipped, besides. 0: there is none.
    pub corrupt_queue: u16,
    /// Of the random times.
    pub seed: u64,
}

/// So long is a packet held back, at least, that others are to overtake: longer than a message to another node and its answer take.
const REORDERED_MS: u64 = 20;

/// So many packets wait at most; further ones are lost, as in a router.
const MOST_PACKETS: u32 = 65_536;

/// Packets that would wait for longer, because the line is narrow, are lost, in milliseconds.
pub const MOST_BACKLOG_MS: u64 = 500;

/// The head of an IP packet of version 6, without extensions.
const IPV6_HEAD_BYTES: usize = 40;

/// So much is copied of a packet that stays as it is.
const SOME_BYTES: u16 = 64;

/// How precise times are.
const NAP: Duration = Duration::from_millis(1);

/// A delay that grows to `delay_ms` within `growth_ms`, which is not 0, when `passed_ms` of these have passed.
pub fn grown_delay_ms(delay_ms: u64, growth_ms: u64, passed_ms: u64) -> u64 {
    delay_ms.saturating_mul(passed_ms.min(growth_ms)) / growth_ms
}

impl PacketCommand {
    fn queues(&self) -> impl Iterator<Item = u16> {
        [self.queue, self.corrupt_queue].into_iter().filter(|number| *number != 0)
    }

    /// How long a packet is held that comes `passed_ms` after the beginning.
    fn hold_ms(&self, passed_ms: u64, rng: &mut Rng) -> u64 {
        let by_chance = |rng: &mut Rng, ms: u64| ms.saturating_add(rng.random_range(0..=ms));
        let late_ms = match self.growth_ms {
            0 => by_chance(rng, self.delay_ms),
            growth_ms => grown_delay_ms(self.delay_ms, growth_ms, passed_ms),
        };
        let all_pass = self.delay_ms > 0 || self.bandwidth_kbit > 0;
        let is_reordered = !all_pass || rng.random_range(0..1000) < self.reorder_permille;
        if is_reordered {
            late_ms.saturating_add(by_chance(rng, REORDERED_MS.max(self.delay_ms)))
        } else {
            late_ms
        }
    }
}

/// A line of so many bits a second.
#[derive(Debug)]
struct Line {
    bandwidth_kbit: u64,
    /// When what was let on last has passed.
    free_at: Instant,
}

impl Line {
    /// When a packet has passed that comes now; `None`: it waits for too long, and is lost.
    fn pass(&mut self, now: Instant, bytes: usize) -> Option<Instant> {
        if self.bandwidth_kbit == 0 {
            return Some(now);
        }
        let begins = self.free_at.max(now);
        if begins - now > Duration::from_millis(MOST_BACKLOG_MS) {
            return None;
        }
        // Thousand bits a second are bits a millisecond.
        let takes_us = (bytes as u64).saturating_mul(8_000) / self.bandwidth_kbit;
        self.free_at = begins + Duration::from_micros(takes_us);
        Some(self.free_at)
    }
}

/// Flips a bit beyond the head of the IP packet, so that the checksum of what it carries is wrong, and that alone.
fn corrupt(packet: &mut [u8], rng: &mut Rng) {
    let head_bytes = match packet.first() {
        Some(first) if first >> 4 == 4 => usize::from(first & 0x0f) * 4,
        _ => IPV6_HEAD_BYTES,
    };
    if head_bytes < packet.len() {
        let position = rng.random_range(head_bytes..packet.len());
        packet[position] ^= 1 << rng.random_range(0..8_u32);
    }
}

/// Holds, and changes, the packets of its queues as the file says, until it is removed; then lets all go on.
///
/// # Errors
/// The commands make no sense, or there is no such queue to be had.
#[allow(clippy::disallowed_methods, reason = "making packets late is what this process is for")]
pub fn hold_packets(command_file: &Path) -> Result<(), FileError> {
    let failed = |error: std::io::Error| FileError::new(command_file, error);
    let command: Option<PacketCommand> = take_command(command_file)?;
    let command = command.filter(|command| command.queues().next().is_some());
    let command = command.ok_or_else(|| FileError::new(command_file, "it names no queue"))?;
    let mut holder = Holder::new(command).map_err(failed)?;
    loop {
        let is_ending = !command_file.exists();
        holder.take().map_err(failed)?;
        holder.let_go(is_ending).map_err(failed)?;
        if is_ending {
            return holder.end().map_err(failed);
        }
        std::thread::sleep(NAP);
    }
}

struct Holder {
    command: PacketCommand,
    queue: Queue,
    begun: Instant,
    rng: Rng,
    line: Line,
    held: BTreeMap<(Instant, u64), Message>,
    taken: u64,
}

#[allow(clippy::disallowed_methods, reason = "making packets late is what this process is for")]
impl Holder {
    fn new(command: PacketCommand) -> std::io::Result<Holder> {
        Ok(Holder {
            queue: open(&command)?,
            begun: Instant::now(),
            rng: Seed(command.seed).fork("packets").rng(),
            line: Line { bandwidth_kbit: command.bandwidth_kbit, free_at: Instant::now() },
            command,
            held: BTreeMap::new(),
            taken: 0,
        })
    }

    fn take(&mut self) -> std::io::Result<()> {
        while let Some(mut packet) = next(&mut self.queue)? {
            self.taken += 1;
            let is_corrupted = packet.get_queue_num() == self.command.corrupt_queue;
            if is_corrupted {
                corrupt(packet.get_payload_mut(), &mut self.rng);
            }
            let Some(passed) = self.line.pass(Instant::now(), packet.get_original_len()) else {
                packet.set_verdict(Verdict::Drop);
                self.queue.verdict(packet)?;
                continue;
            };
            let passed_ms = u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX);
            let hold_ms = if is_corrupted { 0 } else { self.command.hold_ms(passed_ms, &mut self.rng) };
            self.held.insert((passed + Duration::from_millis(hold_ms), self.taken), packet);
        }
        Ok(())
    }

    fn let_go(&mut self, all: bool) -> std::io::Result<()> {
        while let Some(first) = self.held.first_entry() {
            if !all && first.key().0 > Instant::now() {
                break;
            }
            let mut packet = first.remove();
            packet.set_verdict(Verdict::Accept);
            self.queue.verdict(packet)?;
        }
        Ok(())
    }

    fn end(mut self) -> std::io::Result<()> {
        self.command.queues().try_for_each(|number| self.queue.unbind(number))
    }
}

fn open(command: &PacketCommand) -> std::io::Result<Queue> {
    let mut queue = Queue::open()?;
    for number in command.queues() {
        let refused = |error| std::io::Error::other(format!("queue {number}: {error}"));
        queue.bind(number).map_err(refused)?;
        // What is in a packet matters only where it is to be changed; but how long it is, the kernel says only of one that it copies a
        // part of. The last call says how much room a packet needs here, and is that of the queue with whole packets.
        queue.set_copy_range(number, if number == command.corrupt_queue { u16::MAX } else { SOME_BYTES })?;
        queue.set_queue_max_len(number, MOST_PACKETS)?;
    }
    queue.set_nonblocking(true);
    Ok(queue)
}

fn next(queue: &mut Queue) -> std::io::Result<Option<Message>> {
    match queue.recv() {
        Ok(packet) => Ok(Some(packet)),
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of packets that come every millisecond.
    fn holds(delay_ms: u64, growth_ms: u64, reorder_permille: u16) -> Vec<u64> {
        let command = PacketCommand {
            queue: 1,
            delay_ms,
            growth_ms,
            reorder_permille,
            bandwidth_kbit: 0,
            corrupt_queue: 0,
            seed: 3,
        };
        let mut rng = Seed(1).rng();
        (0..1000).map(|passed_ms| command.hold_ms(passed_ms, &mut rng)).collect()
    }

    #[test]
    fn packets_are_late_by_one_to_two_delays_and_reordered_ones_by_more() {
        let late = holds(100, 0, 0);
        assert!(late.iter().all(|ms| (100..=200).contains(ms)));
        assert!(late.iter().any(|ms| *ms < 110) && late.iter().any(|ms| *ms > 190), "{late:?}");
        let reordered = holds(100, 0, 300).iter().filter(|ms| **ms > 200).count();
        assert!(
            (200..=300).contains(&reordered),
            "{reordered} of 300 expected, less those that are hardly later"
        );
    }

    #[test]
    fn a_growing_delay_keeps_the_order_of_packets_and_leaves_no_gap() {
        let holds = holds(300, 500, 0);
        assert_eq!((holds[0], holds[250], holds[500], holds[999]), (0, 150, 300, 300));
        assert!(holds.windows(2).all(|pair| (0..=1).contains(&(pair[1] - pair[0]))), "{holds:?}");
    }

    #[test]
    fn without_a_delay_every_packet_in_the_queue_is_reordered() {
        assert!(holds(0, 0, 1).iter().all(|ms| (REORDERED_MS..=2 * REORDERED_MS).contains(ms)));
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "an instant to count from; nothing waits")]
    fn limited_bandwidth_delivers_packets_in_order_and_drops_those_that_would_wait_too_long() {
        let begin = Instant::now();
        let mut line = Line { bandwidth_kbit: 80, free_at: begin };
        // 1,000 bytes are 8,000 bits: a tenth of a second.
        let passed: Vec<u64> = std::iter::repeat_with(|| line.pass(begin, 1_000))
            .map_while(|passed| Some((passed? - begin).as_millis() as u64))
            .collect();
        assert_eq!(passed, [100, 200, 300, 400, 500, 600]);
        let later = begin + Duration::from_millis(600);
        assert_eq!(line.pass(later, 10), Some(later + Duration::from_millis(1)));
        let mut wide = Line { bandwidth_kbit: 0, free_at: begin };
        assert_eq!(wide.pass(begin, 1_000_000), Some(begin));
    }

    #[test]
    fn corruption_flips_one_bit_and_none_of_the_header() {
        let mut rng = Seed(1).rng();
        for (first, head_bytes) in [(0x45, 20), (0x46, 24), (0x60, 40)] {
            for _ in 0..200 {
                let mut packet = vec![0_u8; 60];
                packet[0] = first;
                corrupt(&mut packet, &mut rng);
                assert_eq!(packet[0], first);
                assert!(packet[1..head_bytes].iter().all(|byte| *byte == 0), "{packet:?}");
                assert_eq!(packet[head_bytes..].iter().map(|byte| byte.count_ones()).sum::<u32>(), 1);
            }
        }
        corrupt(&mut [], &mut rng);
        let mut short = [0x45, 0, 0];
        corrupt(&mut short, &mut rng);
        assert_eq!(short, [0x45, 0, 0]);
    }

    #[test]
    fn missing_or_invalid_commands_are_an_error_that_names_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("orders.json");
        let no_queue = r#"{
            "queue": 0, "delay_ms": 1, "growth_ms": 0, "reorder_permille": 0, "bandwidth_kbit": 0, "corrupt_queue": 0,
            "seed": 1
        }"#;
        for content in [None, Some("{}"), Some("["), Some(no_queue)] {
            if let Some(content) = content {
                std::fs::write(&file, content).unwrap();
            }
            let error = hold_packets(&file).unwrap_err().to_string();
            assert!(error.contains("orders.json"), "{error}");
        }
    }
}
