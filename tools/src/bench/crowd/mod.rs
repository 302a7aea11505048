//! A crowd: thousands of connections in processes of their own, which attach, receive and check.
//!
//! As many processes as their open files ask for. What always holds: every member's every record is checked.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};

use super::half::Half;
use crate::open_files::open_files_max;
pub use hall::run as run_hall;
pub use plan::{Arrival, CrowdPlan, CrowdReport};
use plan::{Arriving, Order, Said};

mod hall;
mod member;
pub mod plan;
mod tally;
mod tls;

/// Files a process has open beside its connections.
const OTHER_FILES: usize = 64;
/// Connects on their way at once, over all processes, unless somebody wants a storm: less than a kernel keeps for a listener by default.
pub const AT_ONCE: usize = 64;
/// Longest wait for a crowd to arrive, and to have received everything.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(600);

/// Its processes.
pub struct Crowd {
    halls: Vec<Hall>,
}

struct Hall {
    half: Half<Said>,
    members: usize,
    through: u64,
}

impl Crowd {
    /// Starts the processes, at least so many; nobody connects yet.
    pub fn start(plan: &CrowdPlan, processes: usize) -> anyhow::Result<Crowd> {
        let room = open_files_max().saturating_sub(OTHER_FILES).max(1);
        let each = plan.members.len().div_ceil(processes.max(1)).clamp(1, room);
        let start = |(at, some): (usize, &[super::accounts::Account])| {
            let plan = CrowdPlan { members: some.to_vec(), before: plan.before + at * each, ..plan.clone() };
            Ok(Hall { half: Half::start("crowd", &plan)?, members: some.len(), through: 0 })
        };
        let halls: Vec<Hall> = plan.members.chunks(each).enumerate().map(start).collect::<anyhow::Result<_>>()?;
        ensure!(!halls.is_empty(), "a crowd of nobody");
        Ok(Crowd { halls })
    }

    /// Has the first so many connect who have not yet, and waits until all are caught up.
    pub fn connect(&mut self, upto: usize) -> anyhow::Result<Arrival> {
        self.connect_at_once(upto, AT_ONCE)
    }

    /// The same with so many on their way at once.
    pub fn connect_at_once(&mut self, upto: usize, at_once: usize) -> anyhow::Result<Arrival> {
        let (mut left, processes) = (upto, self.halls.len());
        for hall in &mut self.halls {
            let arriving = Arriving { upto: left.min(hall.members), at_once: at_once.div_ceil(processes) };
            left -= arriving.upto;
            hall.half.tell(&Order::Connect(arriving))?;
        }
        let mut all = Arrival::default();
        for hall in &mut self.halls {
            all.add(hall.arrival()?);
        }
        Ok(all)
    }

    /// Everybody disconnects.
    pub fn leave(&mut self) -> anyhow::Result<()> {
        self.tell(&Order::Leave)
    }

    /// Gives all processes an order.
    pub fn tell(&mut self, order: &Order) -> anyhow::Result<()> {
        self.halls.iter_mut().try_for_each(|hall| hall.half.tell(order))
    }

    /// Waits until so many have come back.
    pub fn come_back(&mut self, members: u64) -> anyhow::Result<Arrival> {
        let (mut all, begun) = (Arrival::default(), Instant::now());
        while all.members < members {
            ensure!(begun.elapsed() < ARRIVAL_TIMEOUT, "{} of {members} have come back", all.members);
            for hall in &mut self.halls {
                hall.look().into_iter().for_each(|arrival| all.add(arrival));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(all)
    }

    /// How many records have reached everybody.
    pub fn through(&mut self) -> u64 {
        self.halls.iter_mut().for_each(|hall| drop(hall.look()));
        self.halls.iter().map(|hall| hall.through).min().unwrap_or(0)
    }

    /// Waits until everybody has so many records, or nothing comes any more.
    pub fn finish(mut self, records: u64) -> anyhow::Result<CrowdReport> {
        self.tell(&Order::Finish(records))?;
        let mut all: Option<CrowdReport> = None;
        for hall in &mut self.halls {
            let report = hall.report()?;
            match &mut all {
                Some(all) => all.add(report),
                None => all = Some(report),
            }
        }
        Ok(all.unwrap_or_default())
    }
}

impl Hall {
    /// Takes what the process has said already; some may have arrived.
    fn look(&mut self) -> Option<Arrival> {
        let mut arrived = None;
        while let Some(said) = self.half.heard() {
            match said {
                Said::Through(records) => self.through = records,
                Said::Here(arrival) => arrived.get_or_insert_with(Arrival::default).add(arrival),
                Said::Report(_) => {}
            }
        }
        arrived
    }

    fn arrival(&mut self) -> anyhow::Result<Arrival> {
        loop {
            match self.half.hear(ARRIVAL_TIMEOUT)? {
                Said::Here(arrival) => return Ok(arrival),
                Said::Through(records) => self.through = records,
                Said::Report(_) => bail!("a process of the crowd ended before it began"),
            }
        }
    }

    fn report(&mut self) -> anyhow::Result<CrowdReport> {
        loop {
            if let Said::Report(report) = self.half.hear(ARRIVAL_TIMEOUT)? {
                return Ok(report);
            }
        }
    }
}
