//! The output of `skein plan`.

use indicatif::{DecimalBytes, HumanBytes, HumanCount};
use serde::Serialize;

use super::cluster::{ClusterPlan, GrowthStep, Limit, Resource, Usage};
use super::fit::Prediction;
use crate::common::exit::Outcome;
use crate::common::output::{Format, Printer};

/// A plan, and how far its costs can be trusted.
#[derive(Debug, Serialize)]
pub struct Report {
    /// The proposed cluster.
    #[serde(flatten)]
    pub plan: ClusterPlan,
    /// The room that the cluster carries, if one was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub room: Option<Room>,
    /// The sizes of the two measured clusters that the costs are fitted to.
    pub fitted_nodes: [usize; 2],
    /// How well the fit predicts the larger clusters that were measured.
    pub predictions: Vec<Prediction>,
    /// Properties of the measurement that distort the plan.
    pub warnings: Vec<&'static str>,
}

/// A room in a plan.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Room {
    /// Viewers at the peak.
    pub viewers: u32,
    /// The room's own message rate.
    pub messages_per_second: u32,
    /// The mean number of viewers on a gateway.
    pub viewers_per_gateway: u32,
    /// Always true: the costs of a viewer are those of `skein bench room` on one machine.
    pub extrapolated: bool,
}

impl Report {
    /// Prints the report.
    pub fn print(&self, printer: &mut Printer) -> Outcome {
        let lines: Vec<String> = match printer.format() {
            Format::Json => vec![serde_json::to_string(self)?],
            Format::Table => self.rows().iter().map(|(name, text)| format!("{name:<20} {text}")).collect(),
            Format::Plain => self.rows().iter().map(|(name, text)| format!("{name}\t{text}")).collect(),
        };
        lines.iter().try_for_each(|line| printer.line(line))?;
        printer.flush()
    }

    fn rows(&self) -> Vec<(&'static str, String)> {
        let (plan, [small, large]) = (&self.plan, self.fitted_nodes);
        let mut rows = vec![
            ("fits", if plan.fits { "yes" } else { "no: even the largest cluster exceeds --utilization" }.to_owned()),
            ("nodes", plan.nodes.to_string()),
            ("gateways", plan.gateways.to_string()),
            ("shards", plan.shards.to_string()),
        ];
        rows.extend(self.room.map(|room| ("room", room_text(room))));
        rows.extend(plan.resources.iter().map(|usage| (name_of(usage.resource), usage_text(usage))));
        rows.extend(plan.steps.iter().map(|step| ("step", step_text(step))));
        rows.extend([
            ("first limit", limit_text(&plan.first_limit)),
            ("limit of growth", limit_text(&plan.growth_limit)),
            ("costs", format!("measured on {small} and {large} nodes, and extrapolated from there")),
        ]);
        rows.extend(self.predictions.iter().map(|prediction| ("prediction", prediction.to_text())));
        rows.extend(self.warnings.iter().map(|warning| ("warning", (*warning).to_owned())));
        rows
    }
}

fn room_text(Room { viewers, messages_per_second: rate, viewers_per_gateway, .. }: Room) -> String {
    let [viewers, each] = [viewers, viewers_per_gateway].map(|count| HumanCount(count.into()));
    format!("{viewers} viewers at {rate} messages/s, {each} on each gateway (extrapolated)")
}

fn usage_text(usage: &Usage) -> String {
    let [used, capacity] = [usage.used, usage.capacity].map(|amount| amount_text(usage.resource, amount));
    format!("{used} of {capacity} ({:.0} %)", usage.share() * 100.0)
}

fn step_text(&GrowthStep { nodes, shards, messages_per_second }: &GrowthStep) -> String {
    format!(
        "{nodes} nodes, {shards} shards: up to {} messages/s (extrapolated)",
        HumanCount(messages_per_second as u64)
    )
}

fn limit_text(limit: &Limit) -> String {
    format!("{}, at {} messages/s", name_of(limit.resource), HumanCount(limit.messages_per_second as u64))
}

fn amount_text(resource: Resource, amount: f64) -> String {
    let whole = amount.round() as u64;
    match resource {
        Resource::NodeCpu | Resource::GatewayCpu => format!("{amount:.1} cores"),
        Resource::NodeMemory | Resource::GatewayMemory => HumanBytes(whole).to_string(),
        Resource::NodeDiskSpace => DecimalBytes(whole).to_string(),
        Resource::NodeDiskWrites => format!("{}/s", DecimalBytes(whole)),
        Resource::NodeNetwork | Resource::GatewayNetwork => format!("{:.2} Gbit/s", amount / 1e9),
        Resource::ShardRate => format!("{} messages/s", HumanCount(whole)),
        Resource::GatewayConnections | Resource::NodeCount | Resource::ShardCount => HumanCount(whole).to_string(),
    }
}

fn name_of(resource: Resource) -> &'static str {
    match resource {
        Resource::NodeCpu => "node CPU",
        Resource::NodeMemory => "node memory",
        Resource::NodeDiskSpace => "node disk space",
        Resource::NodeDiskWrites => "node disk writes",
        Resource::NodeNetwork => "node network",
        Resource::GatewayCpu => "gateway CPU",
        Resource::GatewayMemory => "gateway memory",
        Resource::GatewayNetwork => "gateway network",
        Resource::GatewayConnections => "gateway connections",
        Resource::ShardRate => "shard rate",
        Resource::NodeCount => "the maximum number of nodes",
        Resource::ShardCount => "the maximum number of shards",
    }
}
