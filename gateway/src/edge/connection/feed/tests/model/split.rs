//! A model of one device while a shard splits. The parent holds two conversations, and each child gets one of them. The
//! parent may also be the user's home shard, which the low child then becomes.
//!
//! The device follows the Rust SDK: a catch-up sends only rows, the device reads its gaps from the history, and a gap
//! holds back the step of the slot on which the connection first mentioned the conversation. `../split.rs` checks the
//! rules against the real code.

use super::explore;
use super::world::{Violation, require, set_once};

const PARENT: usize = 0;
/// The child that gets each conversation.
const CHILDREN: [usize; 2] = [1, 2];
/// The number of records in each conversation. The first is the user's join.
const RECORDS: [usize; 2] = [2, 1];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// A child's position is the highest of all steps, not only of its own and its parent's.
    StepTakenFromSibling,
    /// A connection that follows the parent goes on to follow the children.
    ConnectionKept,
    RetiredPlaceIgnored,
    /// A place that is newer than the connection's table does not end the connection.
    UnknownPlaceIgnored,
    /// A row of the place index omits its own shard. The new home shard forgets that this was the parent.
    HomeForgetsParent,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The owner of this conversation commits its next record.
    Commit(usize),
    /// The home shard applies this shard's report of the user.
    Carry(usize),
    Retire,
    /// The gateway replaces its table.
    LearnTable,
    /// The connection hears from the home shard that this shard is a place.
    LearnPlace(usize),
    /// A replica that is `lag` entries behind answers the subscription.
    CatchUp {
        shard: usize,
        lag: u8,
    },
    Deliver(usize),
    ReadHistory(usize),
    /// The gateway finds that the connection follows the retired parent.
    Drain,
    /// Fault: the device connects to another gateway, which has the old table.
    Reconnect,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct World {
    is_home_split: bool,
    /// Each shard's last log index. The parent's stays before `Retire`, since no client may see that entry.
    committed: [u8; 3],
    is_retired: bool,
    /// The log indexes of each conversation's records, or 0.
    records: [[u8; 2]; 2],
    reported: [bool; 3],
    places: [bool; 3],
    gateway_knows_split: bool,
    connection: Connection,
    cursor: [u8; 3],
    /// How many records of each conversation the device has.
    stored: [usize; 2],
    has_had_fault: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Connection {
    knows_split: bool,
    heard_places: [bool; 3],
    /// The position in each followed shard.
    taken: [Option<u8>; 3],
    is_live: [bool; 3],
    received_steps: [u8; 3],
    /// For each conversation, its slot and its head, as the device has heard them.
    slots: [Option<usize>; 2],
    heads: [usize; 2],
}

impl World {
    fn after(mut self, step: Step, bug: Option<Bug>) -> Option<World> {
        match step {
            Step::Commit(conversation) => self.commit(conversation)?,
            Step::Carry(shard) => require(self.reported[shard]).and(set_once(&mut self.places[shard]))?,
            Step::Retire => self.retire(bug)?,
            Step::LearnTable => require(self.is_retired).and(set_once(&mut self.gateway_knows_split))?,
            Step::LearnPlace(shard) => self.learn_place(shard, bug)?,
            Step::CatchUp { shard, lag } => self.catch_up(shard, lag)?,
            Step::Deliver(shard) => self.deliver(shard)?,
            Step::ReadHistory(conversation) => {
                require(self.has_gap(conversation))?;
                self.stored[conversation] = self.connection.heads[conversation];
            }
            Step::Drain => self.drain(bug)?,
            Step::Reconnect => {
                set_once(&mut self.has_had_fault)?;
                self.gateway_knows_split = false;
                self.connect(bug);
            }
        }
        self.store_steps();
        Some(self)
    }

    fn violation(&self, is_quiescent: bool, bug: Option<Bug>) -> Option<Violation> {
        if (0..2).any(|at| self.head(at, self.position(CHILDREN[at], bug)) > self.stored[at]) {
            return Some(Violation::CursorPassedRecord);
        }
        (is_quiescent && self.stored != RECORDS).then_some(Violation::RecordNeverArrives)
    }

    fn commit(&mut self, conversation: usize) -> Option<()> {
        let (shard, head) = (owner(conversation, self.is_retired), self.head(conversation, u8::MAX));
        require(head < RECORDS[conversation])?;
        self.committed[shard] += 1;
        self.records[conversation][head] = self.committed[shard];
        let is_home = self.is_home_split && shard == owner(0, self.is_retired);
        self.reported[shard] |= head == 0 && !is_home;
        Some(())
    }

    fn retire(&mut self, bug: Option<Bug>) -> Option<()> {
        require(self.reported == self.places)?;
        let index = self.committed[PARENT] + 1;
        self.committed[CHILDREN[0]..].fill(index);
        self.places[PARENT] |= self.is_home_split && bug != Some(Bug::HomeForgetsParent);
        set_once(&mut self.is_retired)
    }

    fn connect(&mut self, bug: Option<Bug>) {
        self.connection = Connection { knows_split: self.gateway_knows_split, ..Connection::default() };
        if self.is_home_split {
            self.follow(owner(0, self.gateway_knows_split), bug);
        }
    }

    fn learn_place(&mut self, shard: usize, bug: Option<Bug>) -> Option<()> {
        let hears_home = !self.is_home_split || self.connection.knows_split == self.is_retired;
        require(hears_home && self.places[shard])?;
        match (shard == PARENT, self.connection.knows_split) {
            (true, true) if bug == Some(Bug::RetiredPlaceIgnored) => {}
            (true, true) => CHILDREN.into_iter().for_each(|child| self.follow(child, bug)),
            (false, false) if bug == Some(Bug::UnknownPlaceIgnored) => {}
            (false, false) => {
                self.connect(bug);
                return Some(());
            }
            _ => self.follow(shard, bug),
        }
        set_once(&mut self.connection.heard_places[shard])
    }

    fn follow(&mut self, shard: usize, bug: Option<Bug>) {
        self.connection.taken[shard] = self.connection.taken[shard].or(Some(self.position(shard, bug)));
    }

    fn drain(&mut self, bug: Option<Bug>) -> Option<()> {
        let taken = self.connection.taken[PARENT].filter(|_| self.gateway_knows_split)?;
        if bug == Some(Bug::ConnectionKept) {
            (self.connection.knows_split, self.connection.taken) = (true, [None, Some(taken), Some(taken)]);
        } else {
            self.connect(bug);
        }
        Some(())
    }

    fn catch_up(&mut self, shard: usize, lag: u8) -> Option<()> {
        let as_of = self.committed[shard].checked_sub(lag)?;
        require(as_of >= self.connection.taken[shard]? && (shard == PARENT || as_of > self.committed[PARENT]))?;
        set_once(&mut self.connection.is_live[shard])?;
        self.advance(shard, as_of, false)
    }

    fn deliver(&mut self, shard: usize) -> Option<()> {
        let index = self.connection.taken[shard]? + 1;
        require(self.connection.is_live[shard] && index <= self.committed[shard])?;
        self.advance(shard, index, true)
    }

    /// Tells the device what has changed in a shard up to `index`, and sends that step.
    fn advance(&mut self, shard: usize, index: u8, with_record: bool) -> Option<()> {
        let before = self.connection.taken[shard].replace(index)?;
        for conversation in (0..2).filter(|at| shard == PARENT || shard == CHILDREN[*at]) {
            let head = self.head(conversation, index);
            if head > self.head(conversation, before) {
                self.connection.slots[conversation].get_or_insert(shard);
                self.connection.heads[conversation] = head;
                self.stored[conversation] += usize::from(with_record && head == self.stored[conversation] + 1);
            }
        }
        self.connection.received_steps[shard] = index;
        Some(())
    }

    fn store_steps(&mut self) {
        for (slot, step) in self.connection.received_steps.into_iter().enumerate() {
            if !(0..2).any(|at| self.has_gap(at) && self.connection.slots[at] == Some(slot)) {
                self.cursor[slot] = self.cursor[slot].max(step);
            }
        }
    }

    fn position(&self, shard: usize, bug: Option<Bug>) -> u8 {
        match bug {
            Some(Bug::StepTakenFromSibling) => self.cursor.into_iter().fold(0, u8::max),
            _ => self.cursor[PARENT].max(self.cursor[shard]),
        }
    }

    fn head(&self, conversation: usize, as_of: u8) -> usize {
        self.records[conversation].iter().filter(|index| (1..=as_of).contains(*index)).count()
    }

    fn has_gap(&self, conversation: usize) -> bool {
        self.stored[conversation] < self.connection.heads[conversation]
    }
}

fn owner(conversation: usize, is_split: bool) -> usize {
    if is_split { CHILDREN[conversation] } else { PARENT }
}

fn search(is_home_split: bool, bug: Option<Bug>) -> Result<usize, (Violation, String)> {
    let mut steps = vec![Step::Retire, Step::LearnTable, Step::Drain, Step::Reconnect];
    steps.extend((0..2).flat_map(|conversation| [Step::Commit(conversation), Step::ReadHistory(conversation)]));
    for shard in 0..3 {
        steps.extend([Step::Carry(shard), Step::LearnPlace(shard), Step::Deliver(shard)]);
        steps.extend((0..=3).map(|lag| Step::CatchUp { shard, lag }));
    }
    let steps: Vec<_> = steps.into_iter().map(|step| (step, matches!(step, Step::Reconnect))).collect();
    let mut start = World { is_home_split, ..World::default() };
    start.connect(bug);
    explore(
        &[start],
        &steps,
        |world, step| world.after(step, bug),
        |world, is_quiescent| world.violation(is_quiescent, bug),
    )
}

#[test]
fn no_record_is_lost_when_the_home_shard_or_another_one_splits() {
    for is_home_split in [false, true] {
        let states = search(is_home_split, None).unwrap();
        assert!(states > 1000, "the search ended after only {states} states");
    }
}

#[test]
fn each_bug_loses_a_record() {
    for (bug, home_splits, expected) in [
        (Bug::StepTakenFromSibling, &[false, true][..], Violation::CursorPassedRecord),
        (Bug::ConnectionKept, &[false, true], Violation::CursorPassedRecord),
        (Bug::RetiredPlaceIgnored, &[false, true], Violation::RecordNeverArrives),
        (Bug::UnknownPlaceIgnored, &[false], Violation::RecordNeverArrives),
        (Bug::HomeForgetsParent, &[true], Violation::RecordNeverArrives),
    ] {
        for is_home_split in home_splits {
            let (violation, trace) = search(*is_home_split, Some(bug)).unwrap_err();
            assert_eq!(violation, expected, "{bug:?}: {trace}");
        }
    }
}
