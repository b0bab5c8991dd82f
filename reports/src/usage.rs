//! Plots what each node has used over time, with faults shaded, and names what has grown. O(n).

use labrys_checker::usage::{Growth, Resource};
use labrys_checker::{Samples, samples};
use plotters::coord::types::RangedCoordf64;

use crate::describe::{count, display_name, shortened};
use crate::facts::Facts;
use crate::plots::{LINES, Line, Panel, chart, draw_lines, picture, rounded, seconds};

const PANEL_HEIGHT_PX: u32 = 170;
const MIB: f64 = 1_048_576.0;

fn title(resource: Resource) -> &'static str {
    match resource {
        Resource::Memory => "Memory, in MiB",
        Resource::OpenFiles => "Open files",
        Resource::Threads => "Threads",
        Resource::Data => "Data directory, in MiB",
    }
}

fn scaled(resource: Resource, amount: u64) -> f64 {
    amount as f64 / if resource.is_size() { MIB } else { 1.0 }
}

pub(crate) fn svg(facts: &Facts<'_>) -> Option<String> {
    let all = samples(facts.inputs.history);
    // One sample of a node gives no line.
    all.values().flat_map(|nodes| nodes.values()).find(|samples| samples.len() > 1)?;
    let height_px = all.len() as u32 * PANEL_HEIGHT_PX;
    let description = "one panel per resource, one line per node, faults shaded";
    Some(picture("usage", height_px, "What the nodes use over time", description, |area| {
        let areas = area.split_evenly((all.len(), 1));
        for (position, ((&resource, nodes), area)) in all.iter().zip(&areas).enumerate() {
            let line = |(position, (node, samples)): (usize, (&String, &Samples))| Line {
                name: shortened(node, 6),
                colour: LINES[position % LINES.len()],
                dash: None,
                points: samples
                    .iter()
                    .map(|&(ns, it)| (seconds(ns), scaled(resource, it)))
                    .collect(),
            };
            let lines: Vec<Line> = nodes.iter().enumerate().map(line).collect();
            let amounts = lines.iter().flat_map(|line| &line.points).map(|point| point.1);
            let scale = RangedCoordf64::from(0.0..amounts.fold(1.0, f64::max) * 1.08);
            let panel = Panel {
                title: title(resource),
                label: |amount| rounded(*amount).to_string(),
                is_bottom: position + 1 == all.len(),
            };
            draw_lines(area, &mut chart(area, facts, &panel, scale)?, lines, 70)?;
        }
        Ok(())
    }))
}

/// Returns a phrase for each resource that has grown steadily, such as `memory of n1 n2, from 20
/// to 310 MiB`. The figures are those of the node on which it has grown most.
pub(crate) fn growth(facts: &Facts<'_>) -> Vec<String> {
    let Some(coverage) = &facts.inputs.verdict.coverage else { return Vec::new() };
    let describe = |grown: &[Growth]| {
        let Growth { resource, from, to, .. } =
            grown.iter().max_by_key(|it| it.to.saturating_sub(it.from))?;
        let nodes: Vec<String> = grown.iter().map(|it| display_name(&it.node)).collect();
        let [from, to] = [from, to].map(|amount| count(scaled(*resource, *amount).round() as u64));
        let unit = if resource.is_size() { " MiB" } else { "" };
        Some(format!("{} of {}, from {from} to {to}{unit}", resource.name(), nodes.join(" ")))
    };
    coverage.growth.chunk_by(|a, b| a.resource == b.resource).filter_map(describe).collect()
}
