use fanout::{Code, Extras, extras};
use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId};
use prost::Message;
use sequencer::NewMarks;
use skein_test_support::wait_for;

use crate::world::{World, id_now, outgoing};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_conversation_list_is_paged_and_sorted_newest_first_across_shards() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let mut groups = Vec::new();
    for _ in 0..9 {
        groups.push(world.group(ann, &[ben]).await);
    }
    for group in &groups {
        // Log timestamps have millisecond resolution, and ties are ordered by conversation id, so advance the clock.
        world.later(std::time::Duration::from_millis(2)).await;
        world.say(ann, *group, "hello").await;
    }
    let (mut listed, mut after) = (Vec::new(), Vec::new());
    loop {
        let page = world.services.conversations.list(ben, 4, &after, false).await.unwrap();
        assert!(page.items.len() <= 4 && page.missing.is_empty());
        listed.extend(page.items);
        match page.next_after {
            Some(next) => after = next,
            None => break,
        }
    }
    let ids: Vec<ConversationId> = listed.iter().map(|row| row.conversation).collect();
    groups.reverse();
    assert_eq!(ids, groups);
    for row in &listed {
        assert_eq!((row.head_seq, row.unread, row.active, row.member_count), (SeqId(2), 1, true, 2));
        assert_eq!(row.last.as_ref().map(|r| r.body.as_ref()), Some(&b"hello"[..]));
        assert_eq!(row.title, "a group");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_conversation_list_reports_the_shards_on_which_this_node_may_be_stale() {
    let world = World::standalone().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    world.sequencer.shutdown().await;
    let page = world.services.conversations.list(ben, 0, &[], false).await.unwrap();
    assert_eq!(page.items.iter().map(|row| row.conversation).collect::<Vec<_>>(), [group]);
    assert!(page.missing.into_iter().eq(world.replicas().iter().map(|shard| shard.id())));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forged_page_cursor_is_refused() {
    let world = World::new().await;
    let [ann] = world.users(["ann"]).await;
    let forged = world.services.conversations.list(ann, 10, b"forged", false).await;
    assert_eq!(forged.unwrap_err().code, Code::BadField);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conversation_the_user_left_is_listed_on_request_as_it_was_when_they_left() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    world.say(ann, group, "before").await;
    world.services.groups.leave(ben, group, id_now()).await.unwrap();
    world.say(ann, group, "after").await;
    let list = |with_left| world.services.conversations.list(ben, 0, &[], with_left);
    assert_eq!(list(false).await.unwrap().items, vec![]);
    let [row] = &list(true).await.unwrap().items[..] else { panic!("one conversation was left") };
    assert_eq!((row.active, row.head_seq, row.head_ordinal.0), (false, SeqId(3), 1));
    assert_eq!(row.last.as_ref().map(|r| r.head.seq), Some(SeqId(3)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_member_does_not_learn_later_member_counts() {
    let world = World::new().await;
    let [ann, ben, cam, dee] = world.users(["ann", "ben", "cam", "dee"]).await;
    let groups = &world.services.groups;
    let group = world.group(ann, &[ben, cam]).await;
    let (left, removed) = (ben, cam);
    groups.leave(left, group, id_now()).await.unwrap();
    groups.remove(ann, group, vec![removed], id_now()).await.unwrap();
    let shown = async |user| {
        let listed = world.services.conversations.list(user, 0, &[], true).await.unwrap().items;
        let attached = world.attach(user, world.connection()).await.into_iter().flat_map(|answer| answer.rows);
        let rows: Vec<_> = listed.into_iter().chain(attached).map(|row| (row.active, row.member_count)).collect();
        assert_eq!((rows.len(), rows[0]), (2, rows[1]), "a list and an attach answer tell the same");
        rows[0]
    };
    assert_eq!((shown(left).await, shown(removed).await), ((false, 0), (false, 0)));
    groups.add(ann, group, vec![dee], id_now()).await.unwrap();
    assert_eq!((shown(left).await, shown(removed).await), ((false, 0), (false, 0)));
    assert_eq!((shown(ann).await, shown(dee).await), ((true, 2), (true, 2)));
    groups.add(ann, group, vec![left], id_now()).await.unwrap();
    assert_eq!(shown(left).await, (true, 3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_unread_count_covers_other_users_messages_after_the_read_cursor() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let direct = world.services.conversations.open_direct(ann, ben).await.unwrap();
    assert_eq!((direct.peer, direct.head_seq, direct.unread), (ben, SeqId(0), 0));
    let id = direct.conversation;
    for (sender, text) in [(ann, "1"), (ben, "2"), (ann, "3"), (ann, "4"), (ben, "5")] {
        world.say(sender, id, text).await;
    }
    let conversations = &world.services.conversations;
    let unread = |user, peer| async move { conversations.open_direct(user, peer).await.unwrap().unread };
    assert_eq!((unread(ann, ben).await, unread(ben, ann).await), (2, 3));
    assert_eq!(world.services.receipts.read(ben, &[(id, SeqId(3))]).await, vec![]);
    world.services.receipts.flush().await;
    assert_eq!((unread(ann, ben).await, unread(ben, ann).await), (2, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pinned_conversations_come_first_on_every_page_and_pins_reach_all_devices() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let mut groups = Vec::new();
    for _ in 0..6 {
        groups.push(world.group(ann, &[ben]).await);
        world.later(std::time::Duration::from_millis(2)).await;
    }
    let (phone, anns) = (world.connection(), world.connection());
    world.attach(ben, phone).await;
    world.attach(ann, anns).await;
    let conversations = &world.services.conversations;
    let pin = NewMarks { pinned: Some(true), ..NewMarks::default() };
    for pinned in [groups[1], groups[3]] {
        conversations.mark(ben, pinned, pin).await.unwrap();
        let told = || world.sink.receipts.lock().iter().find(|(_, c)| c.conversation == pinned).cloned();
        let (to, cursor) = wait_for("the cursor update", async || told()).await;
        assert_eq!((to, cursor.kept.unwrap().marks.pinned), (phone, true));
    }
    assert!(world.sink.receipts.lock().iter().all(|(to, _)| *to == phone), "nobody else is told");
    let expected = [3, 1, 5, 4, 2, 0].map(|at: usize| groups[at]);
    let (mut listed, mut after) = (Vec::new(), Vec::new());
    loop {
        let page = conversations.list(ben, 1, &after, false).await.unwrap();
        listed.extend(page.items.iter().map(|row| row.conversation));
        let Some(next) = page.next_after else { break };
        after = next;
    }
    assert_eq!(listed, expected);
    let of_ann = conversations.list(ann, 1, &[], false).await.unwrap().items.remove(0);
    assert_eq!((of_ann.conversation, of_ann.marks.pinned), (groups[5], false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_mentions_are_counted_until_they_are_read_cleared_or_hidden() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    let calls = |mentions: Vec<u64>, mentions_all| Extras { mentions, mentions_all, ..Extras::default() };
    for extras in [calls(vec![ben.0], false), calls(vec![ann.0], false), calls(vec![], true)] {
        let mut message = outgoing(group, "");
        message.kind = RecordKind::TEXT.with_extras();
        message.body = extras::join(&extras.encode_to_vec(), b"you!");
        message.n = 1;
        world.start_send(ann, world.connection(), vec![message]).await.unwrap().remove(0).unwrap();
    }
    let conversations = &world.services.conversations;
    let row = async || conversations.list(ben, 0, &[], false).await.unwrap().items.remove(0);
    let counts = async || (row().await.unread, row().await.mentions);
    assert_eq!(counts().await, (3, 2));
    conversations.hide(ben, group, SeqId(4)).await.unwrap();
    assert_eq!(counts().await, (2, 1));
    assert_eq!(row().await.last.unwrap().head.seq, SeqId(3), "what is hidden is not shown");
    conversations.clear(ben, group, SeqId(2)).await.unwrap();
    assert_eq!(counts().await, (1, 0));
    conversations.clear(ben, group, SeqId(4)).await.unwrap();
    let cleared = row().await;
    assert_eq!((cleared.head_seq, cleared.visible_from, cleared.unread), (SeqId(4), SeqId(5), 0));
    assert!(cleared.last.is_none());
    assert_eq!(conversations.clear(ben, group, SeqId(9)).await.unwrap_err().code, Code::CursorAhead);
    world.say(ann, group, "anew").await;
    assert_eq!(counts().await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draft_is_in_the_list_on_all_devices_until_something_is_sent() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (group, direct) = (world.group(ann, &[ben]).await, ConversationId::direct(ann, ben));
    world.say(ann, direct, "hi").await;
    let (phone, anns) = (world.connection(), world.connection());
    world.attach(ben, phone).await;
    world.attach(ann, anns).await;
    let conversations = &world.services.conversations;
    let drafts = async |user| {
        let rows = conversations.list(user, 0, &[], false).await.unwrap().items;
        rows.into_iter().filter_map(|row| Some((row.conversation, row.draft?.to_string()))).collect::<Vec<_>>()
    };
    for conversation in [group, direct] {
        conversations.keep_draft(ben, conversation, "well, ".into()).await.unwrap();
        let told = || world.sink.receipts.lock().iter().find(|(_, c)| c.conversation == conversation).cloned();
        let (to, cursor) = wait_for("the cursor update", async || told()).await;
        assert_eq!((to, cursor.kept.unwrap().draft.as_deref()), (phone, Some("well, ")));
        assert_eq!(drafts(ben).await, [(conversation, "well, ".to_string())]);
        assert_eq!(drafts(ann).await, []);
        world.say(ben, conversation, "well, hello").await;
        assert_eq!(drafts(ben).await, []);
    }
    assert!(world.sink.receipts.lock().iter().all(|(to, _)| *to == phone), "nobody else is told");
    let refusal = async |user, conversation, bytes| {
        conversations.keep_draft(user, conversation, "x".repeat(bytes)).await.unwrap_err().code
    };
    assert_eq!(refusal(ben, group, 4097).await, Code::TooLong);
    assert_eq!(refusal(ben, ConversationId::group(9), 4096).await, Code::NoSuchConversation);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hidden_conversation_is_not_listed_or_counted_as_unread_until_its_next_message() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (noisy, quiet) = (world.group(ann, &[ben]).await, world.group(ann, &[ben]).await);
    world.say(ann, noisy, "hello").await;
    world.say(ann, quiet, "hello").await;
    let conversations = &world.services.conversations;
    let listed = async |all| {
        let rows = conversations.list(ben, 0, &[], all).await.unwrap().items;
        (rows.len(), conversations.badge(ben).await.unwrap())
    };
    assert_eq!(listed(false).await, (2, 2));
    let hide = NewMarks { hidden: Some(true), ..NewMarks::default() };
    conversations.mark(ben, noisy, hide).await.unwrap();
    assert_eq!((listed(false).await, listed(true).await), ((1, 1), (2, 1)));
    world.say(ann, noisy, "are you there?").await;
    assert_eq!(listed(false).await, (2, 3), "it is back with all that is unread");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_refusal_reveals_whether_two_other_users_have_a_conversation() {
    let world = World::new().await;
    let [ann, ben, cam, eve] = world.users(["ann", "ben", "cam", "eve"]).await;
    let (there, not_there) = (ConversationId::direct(ann, ben), ConversationId::direct(ann, cam));
    let (seq, services) = (world.say(ann, there, "hi").await, &world.services);
    let refusals = async |direct| {
        [
            services.groups.set_lifetime(eve, direct, 9000, id_now()).await.unwrap_err(),
            services.messages.pin(eve, (direct, seq), id_now(), false).await.unwrap_err(),
            services.messages.react(eve, (direct, seq), id_now(), "+1", true).await.unwrap_err(),
            services.messages.edit(eve, (direct, seq), id_now(), ("".into(), "x".into())).await.unwrap_err(),
            services.removals.recall(eve, direct, seq, id_now()).await.unwrap_err(),
            services.conversations.hide(eve, direct, seq).await.unwrap_err(),
            services.conversations.clear(eve, direct, seq).await.unwrap_err(),
            services.conversations.keep_draft(eve, direct, "x".into()).await.unwrap_err(),
            services.conversations.tells_of_typing(eve, direct).await.unwrap_err(),
            services.receipts.read(eve, &[(direct, seq)]).await.remove(0).1,
        ]
    };
    assert_eq!(refusals(there).await, refusals(not_there).await);
}
