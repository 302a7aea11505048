//! The states and steps of the model: one device, its user's home shard, and one other shard on which the user joins a
//! conversation at some point. The place index is built meanwhile.
//!
//! The gateway reads each shard from one replica, which lags freely. Live entries and subscription responses travel
//! separately, so either may overtake the other.

use super::Rule;

/// The log of the other shard has three entries: one that does not concern the user, the user's join, and a message.
const JOIN: u8 = 2;
const MESSAGE: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shard {
    Home,
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The other shard commits its next entry.
    Commit,
    /// The other shard starts to report new members.
    StartReporting,
    /// The job scans the other shard's members, and reports those that it finds.
    Scan,
    /// The home shard commits the `Placed` effect.
    Carry,
    /// The home shard commits `InUse`.
    PutToUse,
    /// The gateway's replica applies its next entry.
    Apply(Shard),
    /// The next applied entry reaches the gateway.
    Arrive(Shard),
    /// The gateway reads the places in a request of its own. Possible only without `Rule::PlacesComeWithResponse`.
    ReadPlaces,
    /// The replica accepts the connection's subscription and sends its response.
    Subscribe(Shard),
    /// The response reaches the gateway.
    Respond(Shard),
    /// Fault: the replica's undelivered entries are dropped, and the connection must subscribe again.
    LoseTail(Shard),
    /// Fault: the gateway switches to a replica that lags, and resumes there if it can.
    SwitchReplica(Shard),
    /// Fault: the device connects to another gateway, whose replicas lag.
    Reconnect,
}

impl Step {
    pub fn all() -> Vec<Step> {
        let mut steps =
            vec![Step::Commit, Step::StartReporting, Step::Scan, Step::Carry, Step::PutToUse, Step::ReadPlaces];
        for step in [Step::Apply, Step::Arrive, Step::Subscribe, Step::Respond, Step::LoseTail, Step::SwitchReplica] {
            steps.extend([step(Shard::Home), step(Shard::Other)]);
        }
        steps.push(Step::Reconnect);
        steps
    }

    pub fn is_fault(self) -> bool {
        matches!(self, Step::LoseTail(_) | Step::SwitchReplica(_) | Step::Reconnect)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// The device's cursor has passed a record that it did not receive.
    CursorPassedRecord,
    /// The device was told that it has caught up, without a conversation that is older than the index.
    OldConversationMissing,
    /// Nothing more can happen, and the device lacks a record.
    RecordNeverArrives,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    Unfollowed,
    Wanted,
    /// The response is on its way. It says whether the connection must follow the other shard.
    Holding {
        as_of: u8,
        lists_other: bool,
    },
    Live,
}

/// One shard, as the gateway and the connection see it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Stream {
    applied: u8,
    arrived: u8,
    is_subscribed: bool,
    stage: Stage,
    taken: u8,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct World {
    committed: [u8; 2],
    is_reporting: bool,
    is_scanned: bool,
    is_member_older_than_index: bool,
    is_effect_queued: bool,
    /// The indexes of `Placed` and `InUse` in the home shard's log.
    placed_at: Option<u8>,
    in_use_at: Option<u8>,
    streams: [Stream; 2],
    /// The result of `Step::ReadPlaces`.
    read_earlier: Option<bool>,
    /// Whether the connection has had a response from the home shard.
    has_places: bool,
    has_sparse_cursor: bool,
    cursor: [u8; 2],
    /// One bit for each entry of the other shard whose record the device has.
    received: u8,
    faults_left: u8,
}

const HOME: usize = Shard::Home as usize;
const OTHER: usize = Shard::Other as usize;

impl World {
    pub fn new(faults: u8, has_sparse_cursor: bool) -> World {
        let mut world = World { faults_left: faults, has_sparse_cursor, ..World::default() };
        world.streams[HOME].stage = Stage::Wanted;
        world
    }

    /// The state after `step`, or `None` if the step is not possible. All rules hold except `broken`.
    pub fn after(mut self, step: Step, broken: Option<Rule>) -> Option<World> {
        let holds = |rule: Rule| broken != Some(rule);
        self.faults_left = self.faults_left.checked_sub(u8::from(step.is_fault()))?;
        match step {
            Step::Commit => self.commit()?,
            Step::StartReporting => set_once(&mut self.is_reporting)?,
            Step::Scan => self.scan(holds(Rule::ReportingPrecedesScan))?,
            Step::Carry => self.carry()?,
            Step::PutToUse => self.put_to_use(holds(Rule::InUseFollowsBackfill))?,
            Step::Apply(shard) => {
                increment_below(&mut self.streams[shard as usize].applied, self.committed[shard as usize])?
            }
            Step::Arrive(shard) => self.arrive(shard as usize, &holds)?,
            Step::ReadPlaces => {
                require(!holds(Rule::PlacesComeWithResponse) && self.read_earlier.is_none())?;
                self.read_earlier = Some(self.lists_other(&holds));
            }
            Step::Subscribe(shard) => self.subscribe(shard as usize, &holds)?,
            Step::Respond(shard) => self.respond(shard as usize, &holds)?,
            Step::LoseTail(shard) => {
                let stream = &mut self.streams[shard as usize];
                stream.arrived = stream.arrived.max(stream.applied);
                stream.unsubscribe();
            }
            Step::SwitchReplica(shard) => self.switch_replica(shard as usize, holds(Rule::HomeShardIsResumed)),
            Step::Reconnect => {
                let home = Stream { stage: Stage::Wanted, taken: self.cursor[HOME], ..Stream::default() };
                (self.streams, self.read_earlier, self.has_places) = ([home, Stream::default()], None, false);
            }
        }
        Some(self)
    }

    /// `is_quiescent` says that only faults can happen in this state.
    pub fn violation(&self, is_quiescent: bool) -> Option<Violation> {
        let lacks_records_upto = |index: u8| records_between(0, index) & !self.received != 0;
        let is_caught_up_without_other =
            self.streams[HOME].stage == Stage::Live && self.streams[OTHER].stage == Stage::Unfollowed;
        if lacks_records_upto(self.cursor[OTHER]) {
            Some(Violation::CursorPassedRecord)
        } else if is_caught_up_without_other && self.is_member_older_than_index {
            Some(Violation::OldConversationMissing)
        } else {
            (is_quiescent && lacks_records_upto(MESSAGE)).then_some(Violation::RecordNeverArrives)
        }
    }

    fn commit(&mut self) -> Option<()> {
        increment_below(&mut self.committed[OTHER], MESSAGE)?;
        if self.committed[OTHER] == JOIN {
            self.is_effect_queued = self.is_reporting;
            self.is_member_older_than_index = !self.is_reporting;
        }
        Some(())
    }

    fn scan(&mut self, needs_reporting: bool) -> Option<()> {
        require(self.is_reporting || !needs_reporting)?;
        self.is_effect_queued |= self.committed[OTHER] >= JOIN && self.placed_at.is_none();
        set_once(&mut self.is_scanned)
    }

    fn carry(&mut self) -> Option<()> {
        require(std::mem::take(&mut self.is_effect_queued))?;
        self.committed[HOME] += 1;
        self.placed_at = Some(self.committed[HOME]);
        Some(())
    }

    fn put_to_use(&mut self, waits_for_backfill: bool) -> Option<()> {
        let is_backfill_queued = self.is_effect_queued && self.is_member_older_than_index;
        require(self.is_reporting && self.is_scanned && self.in_use_at.is_none())?;
        require(!(waits_for_backfill && is_backfill_queued))?;
        self.committed[HOME] += 1;
        self.in_use_at = Some(self.committed[HOME]);
        Some(())
    }

    /// Whether the home shard's replica makes a connection follow the other shard. Without an index it always does.
    fn lists_other(&self, holds: &impl Fn(Rule) -> bool) -> bool {
        let is_applied = |index: Option<u8>| index.is_some_and(|index| index <= self.streams[HOME].applied);
        let is_in_use =
            if holds(Rule::InUseIsInHomeLog) { is_applied(self.in_use_at) } else { self.in_use_at.is_some() };
        !is_in_use || is_applied(self.placed_at)
    }

    fn arrive(&mut self, shard: usize, holds: &impl Fn(Rule) -> bool) -> Option<()> {
        let stream = &mut self.streams[shard];
        increment_below(&mut stream.arrived, stream.applied)?;
        let Stream { arrived, is_subscribed, stage, .. } = *stream;
        let is_live = stage == Stage::Live;
        if is_subscribed && shard == OTHER && is_live {
            self.deliver_upto(arrived);
        }
        let is_notice = is_subscribed && shard == HOME && self.placed_at == Some(arrived);
        if is_notice && (is_live || holds(Rule::NewPlaceIsAddedInAnyStage)) {
            self.follow_other(holds);
        }
        Some(())
    }

    fn subscribe(&mut self, shard: usize, holds: &impl Fn(Rule) -> bool) -> Option<()> {
        let Stream { applied, arrived, stage, taken, .. } = self.streams[shard];
        require(stage == Stage::Wanted && applied >= taken.max(arrived))?;
        let lists_other = match shard {
            HOME if !holds(Rule::PlacesComeWithResponse) => self.read_earlier.take()?,
            HOME if self.has_places && !holds(Rule::PlacesAreReadAgain) => false,
            HOME => self.lists_other(holds),
            _ => false,
        };
        let stream = &mut self.streams[shard];
        (stream.is_subscribed, stream.stage) = (true, Stage::Holding { as_of: applied, lists_other });
        Some(())
    }

    fn respond(&mut self, shard: usize, holds: &impl Fn(Rule) -> bool) -> Option<()> {
        let Stream { stage: Stage::Holding { as_of, lists_other }, arrived, .. } = self.streams[shard] else {
            return None;
        };
        self.streams[shard].stage = Stage::Live;
        if shard == OTHER {
            // The entries that arrived while the connection waited were buffered, and follow the response.
            self.deliver_upto(as_of.max(arrived));
            return Some(());
        }
        if lists_other {
            self.follow_other(holds);
        }
        let is_first = !std::mem::replace(&mut self.has_places, true);
        self.streams[HOME].taken = as_of;
        if !self.has_sparse_cursor {
            self.cursor[HOME] = as_of;
            let other = self.streams[OTHER];
            if is_first && other.stage == Stage::Unfollowed && !holds(Rule::UnfollowedShardKeepsPosition) {
                self.cursor[OTHER] = other.arrived;
            }
        }
        Some(())
    }

    fn follow_other(&mut self, holds: &impl Fn(Rule) -> bool) {
        let other = &mut self.streams[OTHER];
        if other.stage == Stage::Unfollowed {
            other.stage = Stage::Wanted;
            other.taken = match self.has_places {
                false => self.cursor[OTHER],
                true if holds(Rule::NewPlaceStartsAtBeginning) => 0,
                true => other.arrived,
            };
        }
    }

    /// Sends the device the other shard's records that follow those that the connection has processed.
    fn deliver_upto(&mut self, index: u8) {
        let taken = &mut self.streams[OTHER].taken;
        self.received |= records_between(*taken, index);
        *taken = index.max(*taken);
        if !self.has_sparse_cursor || *taken >= JOIN {
            self.cursor[OTHER] = self.cursor[OTHER].max(*taken);
        }
    }

    fn switch_replica(&mut self, shard: usize, resumes_home: bool) {
        let stream = &mut self.streams[shard];
        stream.applied = 0;
        if stream.stage != Stage::Live {
            stream.unsubscribe();
        } else if shard == HOME && !resumes_home {
            stream.is_subscribed = false;
        }
    }
}

impl Stream {
    fn unsubscribe(&mut self) {
        self.is_subscribed = false;
        if self.stage != Stage::Unfollowed {
            self.stage = Stage::Wanted;
        }
    }
}

/// One bit for each of the user's records in the other shard's entries above `after`, up to and including `upto`.
fn records_between(after: u8, upto: u8) -> u8 {
    [JOIN, MESSAGE].into_iter().filter(|index| after < *index && *index <= upto).map(|index| 1 << index).sum()
}

pub fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

pub fn set_once(flag: &mut bool) -> Option<()> {
    require(!std::mem::replace(flag, true))
}

fn increment_below(counter: &mut u8, limit: u8) -> Option<()> {
    require(*counter < limit).map(|()| *counter += 1)
}
