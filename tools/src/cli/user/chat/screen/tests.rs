//! Tests of the screen on ratatui's test backend and a real store. `tools/tests/long/chat/` tests it against a node.

use bytes::Bytes;
use fanout::text::is_terminal_control;
use gateway::client::{Conversation, Event, MessageClock, Outgoing, Quote, ReactionCount, Record, Stored, User};
use gateway::wire::proto;
use logstore::id::{ConversationId, SeqId, ServerMsgId, TimeMs, UserId};
use ratatui_core::backend::TestBackend;
use ratatui_core::terminal::Terminal;
use skein_client::ThreadRoots;
use skein_client::store::{Store, Update};

use super::app::App;
use super::input::Action;
use super::request::Request;
use super::view;
use crate::cli::user::chat::keys::KeyDecoder;
use crate::cli::user::chat::text::measure;

const ALICE: UserId = UserId(1);
const BOB: UserId = UserId(2);
const PAGE_UP: &str = "\x1b[5~";
const PAGE_DOWN: &str = "\x1b[6~";

#[test]
fn the_list_shows_previews_and_unread_and_mention_counts() {
    let mut chat = TestChat::new(80, 24);
    let (hike, work) = (chat.add_group("周末爬山"), chat.add_group("work"));
    chat.receive(hike, "几点出发？");
    chat.receive_with(hike, "ask alice", |record| record.extras.mentions = vec![ALICE.0]);
    chat.receive(work, "newest");
    chat.apply(Event::CaughtUp);
    let rows = chat.draw();
    assert!(rows[2].starts_with("▌work"), "{rows:#?}");
    assert!(rows[4].starts_with(" 周末爬山"), "{rows:#?}");
    assert!(rows[5].contains("ask alice") && rows[5].contains("@(2) │"), "{rows:#?}");
    assert!(rows[..23].iter().all(|row| measure(row.split('│').next().unwrap()) == 25), "{rows:#?}");
    chat.press("\t");
    chat.assert_shows(&["new messages", "几点出发？"]);
}

#[test]
fn control_characters_in_titles_messages_quotes_and_reactions_are_shown_as_escapes() {
    const TEXT: &str = "\x1b[2J\x07\u{9b}\u{202e}\rword";
    let mut chat = TestChat::new(160, 24);
    let group = chat.add_group(TEXT);
    chat.receive_with(group, TEXT, |record| {
        record.extras.reply_to = Some(Quote { seq_id: 99, sender: BOB.0, preview: TEXT.into() });
        record.changes.reactions = vec![ReactionCount { text: TEXT.into(), count: 1, is_own: false }];
    });
    chat.apply(Event::CaughtUp);
    // Each key opens another view: the history, a reply, the switcher and search.
    for (keys, copies) in [("", 6), ("\x13r", 7), ("\x14", 2), ("\x1b\x1b", 6), ("\x06word", 2)] {
        chat.press(keys);
        let screen = chat.draw().join("");
        assert_eq!(screen.matches("\\u{1b}[2J").count(), copies, "{keys:?}: {screen}");
        assert!(!screen.contains(is_terminal_control));
    }
}

#[test]
fn a_reply_is_marked_with_its_root_which_shows_its_count() {
    let mut chat = TestChat::new(80, 24);
    let group = chat.add_group("trip");
    chat.receive(group, "where to?");
    let root = chat.app.store.message(group, SeqId(1)).unwrap().unwrap();
    let (reply, mut roots) = (Record { seq_id: SeqId(2), content: "the lake".into(), ..root }, ThreadRoots::default());
    roots.insert(&reply, SeqId(1));
    chat.app.store.apply_with_threads(&[Event::Record(reply)], &roots).unwrap();
    chat.apply(Event::CaughtUp);
    chat.assert_shows(&["where to? (1 reply)", "↳ in the thread of 2: where to?", "the lake"]);

    chat.press("\x13t");
    chat.assert_shows(&["Reply in the thread of: the lake"]);
    let actions = chat.press("agreed\r");
    assert!(matches!(&actions[..], [Action::SendInThread(sent, SeqId(2))] if sent.content == "agreed"), "{actions:?}");
}

#[test]
fn scrolling_reaches_both_ends_and_holds_its_place_when_messages_arrive() {
    let mut chat = TestChat::new(50, 12);
    let group = chat.add_group("long");
    (1..=60).for_each(|number| chat.receive(group, &format!("message {number}.")));
    chat.apply(Event::CaughtUp);
    chat.assert_shows(&["message 60."]);
    assert_eq!(chat.app.newly_read_position(), Some((group, SeqId(60))));
    chat.press(PAGE_UP);
    let history = chat.draw()[2..9].to_vec();
    assert!(history[6].contains("message 55."), "{history:#?}");
    chat.receive(group, "late");
    assert_eq!(chat.draw()[2..9], history[..]);
    chat.assert_shows(&["61 unread below"]);
    assert_eq!(chat.app.newly_read_position(), None);
    chat.press(&PAGE_UP.repeat(20));
    chat.assert_shows(&["message 1."]);
    chat.press(&PAGE_DOWN.repeat(20));
    chat.assert_shows(&["late"]);
    assert_eq!(chat.app.newly_read_position(), Some((group, SeqId(61))));
    chat.press("\x1b[O");
    assert_eq!(chat.app.newly_read_position(), None, "the window has lost the focus");
}

#[test]
fn a_message_that_is_taller_than_the_screen_can_be_read_in_full() {
    let mut chat = TestChat::new(30, 10);
    let group = chat.add_group("tall");
    let lines: Vec<_> = (1..=40).map(|number| format!("line {number}.")).collect();
    chat.receive(group, &lines.join("\n"));
    chat.apply(Event::CaughtUp);
    let mut seen = String::new();
    for _ in 0..20 {
        seen += &chat.draw().join("");
        chat.press(PAGE_UP);
    }
    assert!(lines.iter().all(|line| seen.contains(line.as_str())), "{seen}");
}

#[test]
fn search_finds_a_two_character_chinese_word_and_jumps_to_its_message() {
    let mut chat = TestChat::new(80, 16);
    let (trip, other) = (chat.add_group("trip"), chat.add_group("other"));
    chat.receive(trip, "我们明天去北京开会");
    (0..50).for_each(|_| chat.receive(trip, "filler"));
    chat.receive(other, "北方的京剧");
    chat.apply(Event::CaughtUp);
    chat.press("\x06北京");
    chat.assert_shows(&["1/1", "trip", "我们明天去北京开会"]);
    chat.press("\r");
    chat.assert_shows(&["▌  我们明天去北京开会", "unread below"]);
}

#[test]
fn each_conversation_keeps_its_own_draft() {
    let mut chat = TestChat::new(80, 24);
    let (one, two) = (chat.add_group("one"), chat.add_group("two"));
    chat.receive(two, "a");
    chat.receive(one, "b");
    chat.apply(Event::CaughtUp);
    chat.press("for one\x14tw\r");
    chat.assert_shows(&["draft: for one"]);
    assert_eq!(sent(chat.press("for two\r")), (two, "for two".into()));
    // A click on the first conversation of the list.
    assert_eq!(sent(chat.press("\x1b[<0;3;3M\r")), (one, "for one".into()));
}

#[test]
fn a_selected_message_can_be_replied_to_and_only_an_own_one_edited() {
    let mut chat = TestChat::new(80, 24);
    let group = chat.add_group("group");
    chat.receive_with(group, "mine", |record| record.sender = ALICE);
    chat.receive(group, "theirs");
    chat.apply(Event::CaughtUp);
    assert!(chat.press("draft\x13e").is_empty());
    chat.assert_shows(&["you can edit only your own text messages"]);
    let actions = chat.press("\x1b[Ae!\r");
    let [Action::Request(Request::Edit(record, text))] = &actions[..] else { panic!("{actions:?}") };
    assert_eq!((record.seq_id, text.as_str()), (SeqId(1), "mine!"));
    assert!(chat.press("\x13dn").is_empty());
    let actions = chat.press("\x13r\r");
    let [Action::Send(message)] = &actions[..] else { panic!("{actions:?}") };
    assert_eq!(message.content, "draft");
    assert_eq!(message.extras.reply_to, Some(Quote { seq_id: 2, sender: BOB.0, preview: "theirs".into() }));
}

#[test]
fn text_that_cannot_be_submitted_stays_in_the_editor() {
    let mut chat = TestChat::new(80, 24);
    assert!(chat.press("hello\r").is_empty());
    chat.assert_shows(&["no conversation is open", "> hello"]);
    assert!(chat.press("\x15/nonsense\r").is_empty());
    chat.assert_shows(&["unknown command /nonsense", "> /nonsense"]);
}

#[test]
fn the_cursor_is_placed_by_cells() {
    let mut chat = TestChat::new(40, 12);
    chat.press("你好🦆x\x1b[D");
    chat.draw();
    chat.terminal.backend_mut().assert_cursor_position((9, 10));
}

#[test]
fn every_view_can_be_drawn_at_every_size() {
    let mut chat = TestChat::new(80, 24);
    let group = chat.add_group("一个名字很长很长很长很长很长很长的群 🦆");
    chat.receive(group, &"宽 wide 👩\u{200d}💻 ".repeat(20));
    chat.apply(Event::CaughtUp);
    let long_error = format!("/{}\r", "错".repeat(99));
    for keys in [long_error.as_str(), "\x13r", "\x14", "\x1b\x1b", "\x06wide", "\x1b\x1b", "\x1bOP"] {
        chat.press(keys);
        for (columns, rows) in [(0, 0), (1, 1), (19, 30), (20, 8), (21, 9), (63, 8), (64, 8), (250, 70)] {
            chat.terminal.backend_mut().resize(columns, rows);
            let is_usable = columns >= 20 && rows >= 8;
            assert_eq!(chat.draw().join("").contains("online"), is_usable, "{keys:?} at {columns}x{rows}");
        }
    }
}

#[test]
fn a_sender_is_shown_by_their_nickname_in_that_group_only() {
    let mut chat = TestChat::new(80, 24);
    let (hike, work) = (chat.add_group("hike"), chat.add_group("work"));
    chat.receive(hike, "boots");
    chat.receive(work, "keys");
    chat.receive_with(work, "", |record| {
        record.kind = logstore::RecordKind::GROUP_EDITED;
        record.group = Some(skein_client::GroupEdited::Nicknamed { user: BOB, name: "Porter".into() });
    });
    chat.apply(Event::CaughtUp);
    chat.assert_shows(&["Porter: keys", "│ Porter  ", "2: boots"]);
}

/// Alice's screen.
struct TestChat {
    app: App,
    terminal: Terminal<TestBackend>,
    /// The time of the next record. It also numbers the groups.
    clock_ms: u64,
}

impl TestChat {
    fn new(columns: u16, rows: u16) -> TestChat {
        let app = App::new(Store::in_memory().unwrap()).unwrap();
        let terminal = Terminal::new(TestBackend::new(columns, rows)).unwrap();
        let mut chat = TestChat { app, terminal, clock_ms: 1_700_000_000_000 };
        chat.apply(Event::Online { user: User { id: ALICE, name: "alice".into() }, history: Bytes::from_static(b"h") });
        chat
    }

    fn apply(&mut self, event: Event) {
        self.clock_ms += 1;
        self.app.store.apply(std::slice::from_ref(&event)).unwrap();
        self.app.apply_update(&Update::Event(event)).unwrap();
    }

    fn add_group(&mut self, title: &str) -> ConversationId {
        let id = ConversationId::group(self.clock_ms);
        let conversation = Bytes::copy_from_slice(&id.to_bytes());
        let wire = proto::Conversation { conversation, title: title.into(), active: true, ..Default::default() };
        self.apply(Event::Row(Box::new(Conversation::try_from(wire).unwrap())));
        id
    }

    fn receive(&mut self, conversation: ConversationId, text: &str) {
        self.receive_with(conversation, text, |_| {});
    }

    /// Stores a message from Bob, after `change` has adjusted it.
    fn receive_with(&mut self, conversation: ConversationId, text: &str, change: impl FnOnce(&mut Record)) {
        let seq_id = self.app.store.progress().unwrap().last(conversation).next();
        let stored = Stored { seq_id, server_msg_id: ServerMsgId(1), time: TimeMs(self.clock_ms), duplicate: false };
        let mut record = Record::of_own(&Outgoing::text(conversation, text, MessageClock::default()), stored, BOB);
        change(&mut record);
        self.apply(Event::Record(record));
    }

    /// Applies the bytes that a terminal would send, and returns the resulting actions.
    fn press(&mut self, keys: &str) -> Vec<Action> {
        let events = KeyDecoder::default().decode(keys.as_bytes());
        events.iter().filter_map(|event| self.app.handle_event(event).unwrap()).collect()
    }

    /// Draws a frame, and returns the text of each row.
    fn draw(&mut self) -> Vec<String> {
        let frame = self.terminal.draw(|frame| view::draw(frame, &mut self.app).unwrap()).unwrap();
        let read_row = |y: u16| {
            let mut row = String::new();
            let mut x = 0;
            while x < frame.area.width {
                let symbol = frame.buffer[(x, y)].symbol();
                row.push_str(symbol);
                x += measure(symbol).max(1) as u16;
            }
            row
        };
        (0..frame.area.height).map(read_row).collect()
    }

    #[track_caller]
    fn assert_shows(&mut self, texts: &[&str]) {
        let screen = self.draw().join("\n");
        for text in texts {
            assert!(screen.contains(*text), "{text:?} is not on the screen:\n{screen}");
        }
    }
}

/// Returns the conversation and the text of the only action, which must send a message.
fn sent(actions: Vec<Action>) -> (ConversationId, String) {
    let [Action::Send(message)] = &actions[..] else { panic!("{actions:?}") };
    (message.conversation, String::from_utf8(message.content.to_vec()).unwrap())
}
