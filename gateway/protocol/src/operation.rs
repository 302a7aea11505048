//! The operation table, which is the single place where every request and server push is declared.
//!
//! All per-operation behaviour is derived from this table: dispatch, authorization, bot scopes, read-only mode, retries
//! after losing the connection to a core node, field size limits, `/openapi.json` and the page
//! `docs/reference/operations.md`, which includes each row's doc comment. A request must have one, and its first
//! sentence is the summary in `/openapi.json`.
//!
//! A request's row is `Variant = number, "name", Request => Response`, its permitted callers ([`Who`]) and its side
//! effects ([`Effect`]). These columns may follow, in this order:
//!
//! | Column | Lists |
//! |---|---|
//! | `service_scope` | the scope with which a service key may request it in its own name |
//! | `refuses` | its own error codes, in ascending order |
//! | `limits` | the limits that it can hit. `limit[Message.field]` also names the fields that a limit bounds |
//! | `frame_bounds` | the strings and lists that only the frame size bounds |
//! | `handler` | its function in the server's `backend::handlers`. A request without one is handled by the connection |
//!
//! If several operations share a field, only one of their table rows declares the field's size limit.
//!
//! Invariants: an operation number is never reused. An operation fails only with the error codes listed in its table
//! row (see [`Operation::told`]).

mod about;
mod lookup;
mod macros;
pub(crate) mod service_scope;

use skein_model::Code;

pub use about::{ANY_REFUSES, About, Effect, Who};
use macros::operations;
use service_scope::ServiceScope;

operations! {
    requests {
        /// Authenticates a connection with a token. It is sent once, and must be the first frame on a connection that
        /// subscribes to live delivery or acts for a user.
        Hello = 1, "hello", Hello => HelloReply, Anybody, Once,
            refuses BadVersion BadState Unauthenticated SessionOver TooMany ScopeMissing,
            limits device_bytes[Hello.device] client_chars[Hello.client] token_bytes[Hello.token]
                cursor_steps[Cursor.steps] interest_conversations,
            frame_bounds Hello.capabilities;
        /// Checks the connection, and returns the server's time.
        Ping = 2, "ping", Ping => Pong, Anybody, Reads;
        /// Creates an account, and signs in to it.
        Register = 10, "account.register", Register => Tokens, Anybody, Repeats,
            refuses BadCredentials Forbidden NameTaken BadName BadPassword LimitReached AccountDisabled BadInvite
                Declined Unchecked RateLimited,
            limits name_bytes[Register.name] password_bytes_min password_bytes[Register.password] password_queue
                user_sessions shard_effects,
            frame_bounds Register.invite,
            handler account::register;
        /// Signs in with a name and a password.
        Login = 11, "account.login", Login => Tokens, Anybody, Repeats,
            refuses BadCredentials AccountDisabled RateLimited,
            limits password_queue user_sessions,
            frame_bounds Login.name Login.password,
            handler account::login;
        /// Exchanges a refresh token for new tokens.
        Refresh = 12, "account.refresh", Refresh => Tokens, Anybody, Repeats,
            refuses Unauthenticated SessionOver,
            limits token_bytes[Refresh.refresh_token],
            handler account::refresh;
        /// Extends the life of the connection, by replacing its access token with a newer one of the same user and
        /// session.
        RenewToken = 240, "token.renew", RenewToken => RenewTokenReply, User, Repeats,
            refuses BadState Forbidden,
            limits token_bytes[RenewToken.token];
        /// Looks up users by their exact names or ids.
        FindUsers = 13, "user.find", FindUsers => FoundUsers, User, Reads,
            service_scope Users,
            refuses Forbidden TooMany,
            limits find_users[FindUsers.names FindUsers.ids FindUsers.external_ids] external_id_bytes,
            handler account::find;
        /// Signs out the current session, one other session, all other sessions, or all sessions. Their tokens,
        /// connections and push notifications end with them.
        SignOut = 14, "account.signout", SignOut => AccountReply, User, Repeats,
            refuses NoSuchUser,
            handler account::sign_out;
        /// Changes a password, and ends all other sessions. It requires the old password, but an administrator can set
        /// any user's password without it.
        ChangePassword = 15, "account.password", ChangePassword => AccountReply, User, Repeats,
            refuses BadCredentials NoSuchUser NotAllowed BadPassword RateLimited,
            limits password_bytes_min password_bytes[ChangePassword.new] password_queue,
            frame_bounds ChangePassword.old,
            handler account::change_password;
        /// Deletes an account permanently; its messages are kept or erased. It requires the password if the account has
        /// one, but an administrator can delete any account without it.
        DeleteAccount = 16, "account.delete", DeleteAccount => AccountReply, User, Once,
            refuses BadCredentials NoSuchUser NotAllowed LimitReached RateLimited,
            limits password_queue erasures shard_effects shard_unfinished,
            frame_bounds DeleteAccount.password,
            handler account::delete;
        /// Prevents sign-in until the account is enabled again.
        DisableAccount = 17, "account.disable", DisableAccount => AccountReply, Admin, Repeats,
            service_scope Operator,
            refuses NoSuchUser LimitReached,
            limits shard_effects shard_unfinished,
            handler account::disable;
        /// Lists the caller's sessions, with the device and the last use of each.
        ListSessions = 18, "account.sessions", ListSessions => SessionList, User, Reads,
            handler account::sessions;
        /// Signs in with a token from a configured issuer (single sign-on).
        ExternalLogin = 19, "account.external", ExternalLogin => Tokens, Anybody, Repeats,
            refuses Unauthenticated Forbidden NoSuchUser NameTaken LimitReached AccountDisabled Declined Unchecked,
            limits external_token_bytes[ExternalLogin.token] user_sessions shard_effects,
            handler account::external;
        /// Sends messages, and responds once they are stored.
        Send = 20, "message.send", Send => SendReply, User, Once,
            refuses NoSuchUser NoSuchConversation NotMember NotAllowed TooLong NotUtf8 TooMany BadRange
                IdempotencyConflict ClockSkew Expired LimitReached Importing Muted AdminsPost Dissolved SlowMode Banned
                NoSuchMedia NotUploaded Declined Unchecked StaleKey PredecessorFailed RateLimited,
            limits batch_messages[Send.messages] text_bytes[Outgoing.content] extras_bytes
                preview_bytes[Extras.preview Quote.preview] message_mentions[Extras.mentions]
                message_media[Extras.media] message_extra_bytes[Extras.extra] media_messages conversation_messages
                epoch_conversations shard_effects thread_replies thread_notified_replies envelope_bytes;
        /// Reads a page of a conversation's records, or of the replies in one thread.
        History = 21, "message.history", History => HistoryReply, User, Reads,
            service_scope Moderation,
            refuses NoSuchConversation NotMember BadRange,
            limits history_records history_span thread_counted_replies,
            handler conversation::history;
        /// Recalls a message, removing its content for everyone. An administrator can recall any message, in its
        /// sender's name.
        Recall = 22, "message.recall", Recall => RecallReply, User, Repeats,
            service_scope Moderation,
            refuses NoSuchConversation NotMember NotAllowed BadRange IdempotencyConflict ClockSkew Expired LimitReached
                Importing RateLimited,
            limits recall_seconds recalled_messages recalled_by_members recalled_by_one conversation_messages,
            handler message::recall;
        /// Edits a message, and returns the position of the edit record.
        EditMessage = 23, "message.edit", EditMessage => EditReply, User, Repeats,
            refuses NoSuchConversation NotMember NotAllowed TooLong NotUtf8 TooMany BadRange IdempotencyConflict
                ClockSkew Expired LimitReached Muted AdminsPost Dissolved Banned Declined Unchecked StaleKey RateLimited,
            limits edit_seconds text_bytes[EditMessage.content] extras_bytes preview_bytes message_mentions
                message_media message_extra_bytes message_edits conversation_messages,
            handler message::changes::edit;
        /// Adds or removes a reaction. In groups of more than 200 members, the response waits until the new reaction
        /// counts are published.
        React = 24, "message.react", React => ReactReply, User, Repeats,
            refuses NoSuchConversation NotMember NotAllowed TooLong BadRange IdempotencyConflict ClockSkew Expired
                LimitReached Muted AdminsPost Dissolved Declined Unchecked RateLimited,
            limits reaction_bytes[React.reaction] message_reactions conversation_messages,
            handler message::changes::react;
        /// Hides a message for the caller only.
        HideMessage = 25, "message.hide", HideMessage => KeptReply, User, Repeats,
            refuses NoSuchConversation BadRange LimitReached Importing,
            limits hidden_messages,
            handler member::settings::hide;
        /// Lists a message's versions, oldest first.
        ListVersions = 26, "message.versions", ListVersions => HistoryReply, User, Reads,
            service_scope Moderation,
            refuses NoSuchConversation NotMember NotAllowed BadRange,
            handler message::changes::versions;
        /// Lists the users who reacted to a message, with their reactions.
        ListReactors = 27, "message.reactors", ListReactors => ReactorList, User, Reads,
            refuses NoSuchConversation NotMember NotAllowed BadRange,
            limits page_reactors,
            frame_bounds ListReactors.reaction,
            handler message::changes::reactors;
        /// Finds the messages that contain every word of a query, newest first. See `docs/protocol/search.md`.
        SearchMessages = 28, "message.search", SearchMessages => SearchReply, User, Reads,
            service_scope Moderation,
            refuses NoSuchConversation NotAllowed TooLong TooMany BadRange RateLimited,
            limits search_query_bytes[SearchMessages.query] search_query_words search_records search_scanned_records
                user_searches,
            frame_bounds SearchMessages.after,
            handler message::search::search;
        /// Starts a text message whose content follows in pieces. Only a bot, or a backend that acts as a user, may
        /// write a stream. See `docs/protocol/streams.md`.
        OpenStream = 370, "message.stream_open", OpenStream => OpenedStream, User, Repeats,
            refuses Forbidden NoSuchUser NoSuchConversation NotMember NotAllowed TooLong TooMany BadRange
                IdempotencyConflict ClockSkew Expired LimitReached Importing Muted AdminsPost Dissolved SlowMode Banned
                NoSuchMedia NotUploaded Declined Unchecked RateLimited,
            limits shard_streams writer_streams extras_bytes preview_bytes message_mentions message_media
                message_extra_bytes media_messages conversation_messages shard_effects thread_replies,
            handler message::stream::open;
        /// Adds a piece to an open stream, and pushes it to the message's readers without storing it.
        AppendToStream = 371, "message.stream_append", StreamPiece => StreamLength, User, Repeats,
            refuses Forbidden NoSuchConversation NotAllowed TooLong BadRange IdempotencyConflict Declined Unchecked,
            limits text_bytes[StreamPiece.text] stream_idle_seconds stream_seconds,
            handler message::stream::append;
        /// Ends a stream, and stores its first `offset` bytes followed by `text` as the message's content.
        FinishStream = 372, "message.stream_finish", StreamPiece => EditReply, User, Repeats,
            refuses Forbidden NoSuchConversation NotAllowed TooLong BadRange IdempotencyConflict Declined Unchecked,
            limits text_bytes,
            handler message::stream::finish;
        /// Ends a stream as interrupted, and stores the text so far.
        AbortStream = 373, "message.stream_abort", StreamRef => EditReply, User, Repeats,
            refuses Forbidden NoSuchConversation NotAllowed BadRange Declined Unchecked,
            handler message::stream::abort;
        /// Returns a streamed message's state, and its text so far.
        GetStream = 374, "message.stream_get", StreamRef => StreamText, User, Reads,
            refuses NoSuchConversation NotAllowed BadRange,
            handler message::stream::get;
        /// Starts a call in a 1:1 conversation, which rings all of the other user's devices. If that user's call is
        /// already ringing, returns it instead.
        StartCall = 390, "call.start", StartCall => Call, User, Repeats,
            refuses NoSuchUser NoSuchConversation NotMember NotAllowed IdempotencyConflict ClockSkew Expired LimitReached
                Importing Declined Unchecked RateLimited,
            limits user_rings shard_calls conversation_messages shard_effects,
            handler call::start;
        /// Answers a ringing call. Only the first answer succeeds.
        AnswerCall = 391, "call.answer", CallRef => Call, User, Repeats,
            refuses NoSuchConversation NotAllowed BadRange,
            handler call::answer;
        /// Relays data to the other device of an answered call, without storing it. Without data, keeps the call alive.
        SignalCall = 392, "call.signal", CallSignal => Call, User, Repeats,
            refuses NoSuchConversation NotAllowed TooLong BadRange RateLimited,
            limits call_signal_bytes[CallSignal.data] user_call_signals,
            handler call::signal;
        /// Cancels, declines or hangs up a call.
        EndCall = 393, "call.end", EndCall => Call, User, Repeats,
            refuses NoSuchConversation NotAllowed BadRange,
            handler call::end;
        /// Returns a call's state. With `seq_id` 0, returns the conversation's open call.
        GetCall = 394, "call.get", CallRef => Call, User, Reads,
            refuses NoSuchConversation BadRange,
            handler call::get;
        /// Returns short-lived credentials for a call's audio and video: for TURN in a 1:1, and for LiveKit in a group.
        GetCallAccess = 395, "call.access", GetCallAccess => CallAccess, User, Repeats,
            refuses NoSuchConversation NotMember NotAllowed Dissolved,
            handler call::access;
        /// Turns end-to-end encryption on, for good. Every member needs an identity. See `docs/protocol/encryption.md`.
        EncryptConversation = 400, "conversation.encrypt", EncryptConversation => EncryptedFrom, User, Repeats,
            refuses Forbidden NoSuchUser NoSuchConversation NotMember NotAllowed LimitReached Muted AdminsPost,
            limits encrypted_members shard_effects,
            frame_bounds EncryptConversation.authorization,
            handler keys::encrypt;
        /// Returns the caller's identity and enrolled devices.
        GetAccountKeys = 401, "keys.account", GetAccountKeys => AccountKeys, User, Reads,
            refuses NoSuchUser,
            handler keys::account;
        /// Enrolls a device for encryption, and binds it to the session. The first device brings the account's identity.
        EnrollDevice = 402, "keys.enroll", EnrollDevice => KeysReply, User, Repeats,
            refuses BadCredentials NotAllowed TooLong StaleKey RateLimited,
            limits enrolled_devices user_enrolments key_package_bytes[DeviceKeys.key_package] password_queue,
            frame_bounds DeviceKeys.credential EnrollDevice.password,
            handler keys::enroll;
        /// Binds an enrolled device to the session, so that signing the session out removes the device.
        BindDevice = 403, "keys.bind", BindDevice => KeysReply, User, Repeats,
            refuses NotAllowed StaleKey,
            frame_bounds BindDevice.enrolled BindDevice.signature,
            handler keys::bind;
        /// Removes one of the caller's enrolled devices, which can then read no new message.
        RemoveEnrolledDevice = 404, "keys.remove", RemoveEnrolledDevice => KeysReply, User, Repeats,
            refuses NoSuchUser,
            frame_bounds RemoveEnrolledDevice.enrolled,
            handler keys::remove;
        /// Returns the credentials and key packages of users' devices.
        GetKeys = 405, "keys.get", GetKeys => KeysList, User, Reads,
            refuses TooMany,
            limits key_users[GetKeys.users],
            handler keys::get;
        /// Returns the devices of an encrypted conversation's members, and its valid keys.
        GetRoster = 406, "keys.roster", GetRoster => Roster, User, Reads,
            refuses NoSuchConversation NotMember NotAllowed,
            handler keys::roster;
        /// Stores a piece of an entry or a share that is too large for one request.
        UploadKeyPiece = 407, "keys.upload", UploadKeyPiece => KeysReply, User, Repeats,
            refuses NoSuchConversation NotMember NotAllowed TooLong UnboundDevice RateLimited,
            limits key_piece_bytes[UploadKeyPiece.data KeyData.last] key_pieces member_key_pieces,
            handler keys::upload;
        /// Adds an entry to a conversation's key log, which makes a new key valid.
        CommitKey = 408, "keys.commit", CommitKey => KeysReply, User, Repeats,
            refuses NoSuchConversation NotMember NotAllowed TooLong LimitReached Muted AdminsPost StaleKey
                UnboundDevice RateLimited,
            limits key_piece_bytes key_pieces member_key_entries member_key_items,
            frame_bounds CommitKey.header,
            handler keys::commit;
        /// Asks the other devices of a conversation for a key whose entry did not open.
        AskForKey = 409, "keys.ask", AskForKey => KeysReply, User, Repeats,
            refuses NoSuchConversation NotAllowed TooMany UnboundDevice RateLimited,
            limits excluded_users[AskForKey.excluded] member_key_items encrypted_joins,
            frame_bounds AskForKey.key,
            handler keys::ask;
        /// Answers an ask for a key. Only the first answer is stored.
        ShareKey = 410, "keys.share", ShareKey => KeysReply, User, Repeats,
            refuses NoSuchConversation NotMember NotAllowed TooLong BadRange StaleKey UnboundDevice RateLimited,
            limits key_piece_bytes key_pieces member_key_items,
            handler keys::share;
        /// Reads a page of a conversation's key log.
        ReadKeyLog = 411, "keys.log", ReadKeyLog => KeyLogPage, User, Reads,
            refuses NoSuchConversation NotAllowed UnboundDevice,
            handler keys::log;
        /// Reads a piece of the data of an item in a key log.
        ReadKeyPiece = 412, "keys.read", ReadKeyPiece => KeyPiece, User, Reads,
            refuses NoSuchConversation NotAllowed BadRange UnboundDevice,
            handler keys::read;
        /// Reports how far the caller has received conversations.
        Delivered = 30, "receipt.delivered", Cursors => CursorsReply, User, Repeats,
            refuses NoSuchConversation NotMember TooMany CursorAhead,
            limits cursor_moves[Cursors.moves],
            handler member::receipt::delivered;
        /// Marks conversations as read up to a message.
        Read = 31, "receipt.read", Cursors => CursorsReply, User, Repeats,
            refuses NoSuchConversation NotMember TooMany CursorAhead,
            limits cursor_moves,
            handler member::receipt::read;
        /// Lists the members who have received or read a message.
        ListReaders = 32, "receipt.who", ListReaders => ReaderList, User, Reads,
            refuses NoSuchConversation NotMember BadRange,
            limits page_readers,
            handler member::receipt::readers;
        /// Returns the caller's 1:1 conversation with a user, and creates it if needed.
        OpenDirect = 40, "conversation.open", OpenDirect => Conversation, User, Repeats,
            refuses NoSuchUser NoSuchConversation LimitReached Importing,
            limits shard_effects,
            frame_bounds OpenDirect.name,
            handler conversation::open_direct;
        /// Lists the caller's conversations, with unread counts and previews.
        ListConversations = 41, "conversation.list", ListConversations => ConversationList, User, Reads,
            limits list_conversations,
            frame_bounds ListConversations.after,
            handler conversation::list;
        /// Changes the caller's settings for a conversation, such as pinned, muted or archived.
        SetConversation = 42, "conversation.set", SetConversation => KeptReply, User, Repeats,
            refuses NoSuchConversation Importing,
            handler member::settings::set;
        /// Clears a conversation's history for the caller only.
        ClearConversation = 43, "conversation.clear", ClearConversation => KeptReply, User, Repeats,
            refuses NoSuchConversation CursorAhead Importing,
            handler member::settings::clear;
        /// Saves the caller's draft.
        SetDraft = 45, "conversation.draft", SetDraft => KeptReply, User, Repeats,
            refuses NoSuchConversation NotAllowed TooLong Importing,
            limits draft_bytes[SetDraft.text],
            handler member::settings::draft;
        /// Forwards several messages, combined into a single message.
        ForwardMessages = 46, "message.forward", ForwardMessages => ForwardReply, User, Repeats,
            refuses NoSuchUser NoSuchConversation NotMember NotAllowed TooLong TooMany BadRange IdempotencyConflict
                ClockSkew Expired LimitReached Importing Muted AdminsPost Dissolved SlowMode Banned NoSuchMedia
                NotUploaded Declined Unchecked RateLimited,
            limits forwarded_messages[ForwardMessages.seq_ids] text_bytes extras_bytes
                preview_bytes[ForwardMessages.preview] message_media media_messages conversation_messages shard_effects,
            handler message::forward;
        /// Creates a group that the caller owns.
        CreateGroup = 50, "group.create", CreateGroup => GroupReply, User, Repeats,
            refuses NoSuchUser NoSuchConversation NotAllowed BadName TooLong TooMany IdempotencyConflict LimitReached
                Importing Declined Unchecked RateLimited,
            limits title_bytes[CreateGroup.name] change_users[CreateGroup.members] group_members user_groups
                user_group_adds group_extra_bytes[CreateGroup.extra],
            handler group::membership::create;
        /// Adds users to a group.
        AddMembers = 51, "group.add", ChangeMembers => GroupReply, User, Repeats,
            service_scope Groups,
            refuses NoSuchUser NoSuchConversation NotMember NotAllowed TooMany IdempotencyConflict ClockSkew Expired
                LimitReached Importing Muted Dissolved Banned RateLimited,
            limits change_users[ChangeMembers.users] group_members user_groups user_group_adds member_returns
                shard_effects encrypted_members encrypted_joins,
            handler group::membership::add;
        /// Removes members from a group.
        RemoveMembers = 52, "group.kick", ChangeMembers => GroupReply, User, Repeats,
            service_scope Groups,
            refuses NoSuchConversation NotMember NotAllowed TooMany IdempotencyConflict ClockSkew Expired Importing,
            limits change_users,
            handler group::membership::remove;
        /// Leaves a group.
        LeaveGroup = 53, "group.leave", LeaveGroup => GroupReply, User, Repeats,
            refuses NoSuchConversation NotMember IdempotencyConflict ClockSkew Expired Importing,
            handler group::membership::leave;
        /// Lists a group's members.
        ListMembers = 54, "group.members", ListMembers => MemberList, User, Reads,
            service_scope Groups,
            refuses NoSuchConversation NotMember,
            limits page_members,
            handler group::membership::members;
        /// Sets a group's name, avatar, description, join policy, history visibility, posting rights, slow mode,
        /// member limit, application-defined data, and who may watch it.
        SetGroup = 55, "group.set", SetGroup => GroupReply, User, Repeats,
            service_scope Groups,
            refuses NoSuchConversation NotMember NotAllowed BadName TooLong IdempotencyConflict ClockSkew Expired
                LimitReached Importing Dissolved Declined Unchecked,
            limits title_bytes[GroupSet.name] group_text_bytes[GroupSet.avatar GroupSet.description] group_members
                slow_seconds media_messages group_extra_bytes[GroupSet.extra],
            handler group::settings::set;
        /// Sets or removes a group's announcement.
        AnnounceToGroup = 56, "group.announce", AnnounceToGroup => GroupReply, User, Repeats,
            service_scope Groups,
            refuses NoSuchConversation NotMember NotAllowed TooLong IdempotencyConflict ClockSkew Expired Importing
                Dissolved Declined Unchecked,
            limits group_text_bytes[AnnounceToGroup.text],
            handler group::settings::announce;
        /// Makes members admins, or ordinary members again.
        SetRoles = 57, "group.role", SetRoles => GroupReply, User, Repeats,
            service_scope Groups,
            refuses NoSuchConversation NotMember NotAllowed TooMany IdempotencyConflict ClockSkew Expired Importing
                Dissolved,
            limits change_users[GroupRoles.users],
            handler group::settings::set_roles;
        /// Makes another member the group's owner.
        TransferGroup = 58, "group.transfer", TransferGroup => GroupReply, User, Repeats,
            service_scope Groups,
            refuses NoSuchConversation NotMember NotAllowed IdempotencyConflict ClockSkew Expired Importing Dissolved,
            handler group::settings::transfer;
        /// Keeps members from sending until a time, or lets them send again.
        MuteMembers = 59, "group.mute", MuteMembers => GroupReply, User, Repeats,
            service_scope Groups,
            refuses NoSuchConversation NotMember NotAllowed IdempotencyConflict ClockSkew Expired LimitReached
                Importing Dissolved,
            limits muted_members,
            handler group::settings::mute;
        /// Returns profiles, by name or id.
        GetProfiles = 60, "profile.get", GetProfiles => ProfileList, User, Reads,
            service_scope Users,
            refuses TooMany,
            limits find_users[GetProfiles.names GetProfiles.ids],
            handler account::profile::profiles;
        /// Changes the profile. The fields in `keep` stay, which in JSON are those that the request omits.
        SetProfile = 61, "profile.set", Profile => AccountReply, User, Repeats,
            refuses NoSuchUser TooLong LimitReached Declined Unchecked,
            limits profile_bytes[Profile.nickname Profile.avatar Profile.bio Profile.extra] media_messages,
            frame_bounds Profile.name,
            handler account::profile::set_profile;
        /// Sends a friend request. If the other user has already sent one, this accepts it.
        AskFriend = 62, "friend.request", AskFriend => Contact, User, Repeats,
            refuses NoSuchUser TooLong LimitReached Declined Unchecked RateLimited,
            limits greeting_bytes[AskFriend.greeting] friends contacts friend_requests user_signals shard_effects,
            handler contact::request_friend;
        /// Accepts a friend request.
        AcceptFriend = 63, "friend.accept", OfUser => Contact, User, Repeats,
            refuses NoSuchUser LimitReached NoRequest,
            limits friends contacts shard_effects,
            handler contact::accept;
        /// Rejects a friend request.
        RejectFriend = 64, "friend.reject", OfUser => Contact, User, Repeats,
            refuses NoSuchUser LimitReached NoRequest,
            limits shard_effects,
            handler contact::reject;
        /// Withdraws the caller's friend request.
        WithdrawFriend = 65, "friend.withdraw", OfUser => Contact, User, Repeats,
            refuses NoSuchUser LimitReached NoRequest,
            limits shard_effects,
            handler contact::withdraw;
        /// Ends the friendship for both users.
        EndFriend = 66, "friend.delete", OfUser => Contact, User, Repeats,
            refuses NoSuchUser LimitReached,
            limits shard_effects,
            handler contact::end;
        /// Sets the caller's private name for a user.
        RemarkFriend = 67, "friend.remark", Remark => Contact, User, Repeats,
            refuses NoSuchUser TooLong LimitReached,
            limits greeting_bytes[Remark.remark] contacts shard_effects,
            handler contact::remark;
        /// Lists the caller's contacts, or the changes since an earlier list.
        ListFriends = 68, "friend.list", ListContacts => ContactList, User, Reads,
            refuses NoSuchUser,
            limits page_contacts_bytes,
            frame_bounds ListContacts.tag,
            handler contact::friends;
        /// Sets who may write to the caller, and who sees their presence.
        SetPolicy = 69, "friend.policy", FriendPolicy => FriendPolicy, User, Repeats,
            refuses NoSuchUser LimitReached,
            limits shard_effects shard_unfinished,
            handler contact::policy;
        /// Blocks a user. The block is in force when the response arrives.
        Block = 70, "block.add", OfUser => Contact, User, Repeats,
            refuses NoSuchUser LimitReached,
            limits contacts shard_effects,
            handler contact::block;
        /// Unblocks a user.
        Unblock = 71, "block.remove", OfUser => Contact, User, Repeats,
            refuses NoSuchUser LimitReached,
            limits contacts shard_effects,
            handler contact::unblock;
        /// Lists the users whom the caller has blocked.
        ListBlocked = 72, "block.list", ListContacts => ContactList, User, Reads,
            refuses NoSuchUser,
            limits page_contacts_bytes,
            handler contact::blocked;
        /// Appends an application-defined signal to a user's system log.
        SendSignal = 73, "signal.send", SendSignal => SignalReply, User, Repeats,
            refuses NoSuchUser NotAllowed TooLong IdempotencyConflict ClockSkew Expired LimitReached Declined Unchecked
                RateLimited,
            limits signal_name_bytes[SendSignal.name] signal_bytes[SendSignal.content] unread_signals
                unread_signals_for_friends user_signals,
            handler message::signal::signal;
        /// Reads the caller's system log, from the first unread record.
        ListSignals = 74, "signal.list", ListSignals => SignalList, User, Reads,
            limits history_records,
            handler message::signal::signals;
        /// Privately marks a user as a favourite.
        StarFriend = 75, "friend.star", StarFriend => Contact, User, Repeats,
            refuses NoSuchUser LimitReached,
            limits contacts shard_effects,
            handler contact::star;
        /// Replaces all of the caller's private tags for a user.
        TagFriend = 76, "friend.tag", TagFriend => Contact, User, Repeats,
            refuses NoSuchUser TooLong TooMany LimitReached,
            limits contact_tags[TagFriend.tags] tag_bytes contacts shard_effects,
            handler contact::tag;
        /// Dissolves a group. Responds once all members have been removed.
        DissolveGroup = 80, "group.dissolve", DissolveGroup => GroupReply, User, Repeats,
            service_scope Groups,
            refuses NoSuchConversation NotMember NotAllowed IdempotencyConflict ClockSkew Expired LimitReached
                Importing,
            limits shard_effects shard_unfinished,
            handler group::settings::dissolve;
        /// Invites users to a group.
        Invite = 81, "group.invite", ChangeMembers => GroupReply, User, Repeats,
            refuses NoSuchUser NoSuchConversation NotMember NotAllowed TooMany IdempotencyConflict ClockSkew Expired
                LimitReached Importing Dissolved Banned RateLimited,
            limits change_users pending_members user_signals shard_effects,
            handler group::settings::invite;
        /// Accepts or declines an invitation to a group.
        AnswerInvitation = 82, "group.answer", AnswerInvitation => GroupReply, User, Repeats,
            refuses NoSuchConversation NotMember NotAllowed IdempotencyConflict ClockSkew Expired LimitReached
                Importing Muted Dissolved NotPending Banned RateLimited,
            limits group_members user_groups member_returns user_signals shard_effects,
            handler group::settings::answer;
        /// Joins a group, or asks to join it.
        JoinGroup = 83, "group.join", JoinGroup => GroupReply, User, Repeats,
            refuses NoSuchUser NoSuchConversation NotMember NotAllowed IdempotencyConflict ClockSkew Expired
                LimitReached Muted Dissolved NoSuchLink Banned RateLimited,
            limits group_members user_groups member_returns pending_members user_signals shard_effects,
            frame_bounds JoinGroup.link,
            handler group::settings::join;
        /// Approves or declines requests to join a group.
        ApproveMembers = 84, "group.approve", ApproveMembers => GroupReply, User, Repeats,
            service_scope Groups,
            refuses NoSuchConversation NotMember NotAllowed TooMany IdempotencyConflict ClockSkew Expired LimitReached
                Importing Muted Dissolved NotPending Banned RateLimited,
            limits change_users[ApproveMembers.users] group_members user_groups member_returns shard_effects
                encrypted_joins,
            handler group::settings::approve;
        /// Returns a group's details and settings.
        GetGroup = 85, "group.get", GetGroup => GroupInfo, User, Reads,
            service_scope Groups,
            refuses NoSuchConversation,
            handler group::settings::get;
        /// Returns a room's newest records, and follows the rest without joining the group. Over HTTP it only returns
        /// records. See `docs/protocol/rooms.md`.
        WatchGroup = 380, "group.watch", WatchGroup => Watched, User, Reads,
            refuses Forbidden NoSuchConversation NotMember LimitReached Banned,
            limits connection_rooms gateway_rooms watch_resume_records history_records,
            handler group::room::watch;
        /// Ends this connection's watch of a room, if it has one.
        UnwatchGroup = 381, "group.unwatch", UnwatchGroup => UnwatchReply, User, Reads;
        /// Reads a room for a guest. Only gateways may call this operation; a client gets `forbidden`.
        WatchAsGuest = 382, "group.watch_as_guest", WatchGroup => Watched, Anybody, Reads,
            refuses Forbidden NoSuchConversation,
            handler group::room::watch_as_guest;
        /// The same as `message.pin`, except that a bot needs the scope `groups` for it.
        PinMessage = 86, "group.pin", PinMessage => GroupReply, User, Repeats,
            refuses NoSuchConversation NotMember NotAllowed BadRange IdempotencyConflict ClockSkew Expired LimitReached
                Importing Muted AdminsPost Dissolved,
            limits pinned_messages,
            handler group::settings::pin;
        /// Pins or unpins a message for all members of a group, or for both users of a 1:1.
        PinAnyMessage = 310, "message.pin", PinMessage => GroupReply, User, Repeats,
            refuses NoSuchConversation NotMember NotAllowed BadRange IdempotencyConflict ClockSkew Expired LimitReached
                Importing Muted AdminsPost Dissolved,
            limits pinned_messages,
            handler group::settings::pin;
        /// Lists the pinned messages of a group or a 1:1.
        ListPins = 311, "message.pins", ListPins => PinList, User, Reads,
            refuses NoSuchConversation NotMember,
            handler group::settings::pins;
        /// Sets the group nickname of the caller, or of a member with a lower role.
        SetNickname = 87, "group.nickname", SetNickname => GroupReply, User, Repeats,
            service_scope Groups,
            refuses NoSuchConversation NotMember NotAllowed BadName TooLong IdempotencyConflict ClockSkew Expired
                Importing Muted AdminsPost Dissolved Declined Unchecked RateLimited,
            limits nickname_bytes[SetNickname.nickname] user_signals,
            handler group::settings::set_nickname;
        /// Sets the application-defined data of the caller in a group, or of a member with a lower role.
        SetMemberExtra = 312, "group.member_extra", SetMemberExtra => GroupReply, User, Repeats,
            service_scope Groups,
            refuses NoSuchConversation NotMember NotAllowed TooLong IdempotencyConflict ClockSkew Expired Importing
                Muted AdminsPost Dissolved Declined Unchecked RateLimited,
            limits member_extra_bytes[SetMemberExtra.extra] user_signals,
            handler group::settings::set_member_extra;
        /// Creates a join link with an expiry and a maximum number of uses. The link is returned only in this response.
        MakeLink = 88, "group.link", MakeLink => JoinLink, User, Once,
            refuses NoSuchConversation NotMember NotAllowed IdempotencyConflict ClockSkew Expired LimitReached
                Importing Dissolved,
            limits join_links,
            handler group::settings::make_link;
        /// Revokes a join link.
        RevokeLink = 89, "group.unlink", RevokeLink => GroupReply, User, Repeats,
            service_scope Groups,
            refuses NoSuchConversation NotMember NotAllowed IdempotencyConflict ClockSkew Expired Importing Dissolved,
            handler group::settings::revoke_link;
        /// Confirms that the caller has read the announcement.
        ConfirmAnnouncement = 90, "group.confirm", ConfirmAnnouncement => ConfirmReply, User, Repeats,
            refuses NoSuchConversation NotMember BadRange Importing,
            handler group::membership::confirm;
        /// Lists the members who have, or have not, confirmed the announcement.
        ListConfirmed = 91, "group.confirmed", ListConfirmed => ConfirmedList, User, Reads,
            refuses NoSuchConversation NotMember NotAllowed,
            limits page_members,
            handler group::membership::confirmed;
        /// Removes users from a group and keeps them out, for ever or until a time. It can also recall their recent
        /// messages.
        BanUsers = 300, "group.ban", BanUsers => BanReply, User, Repeats,
            service_scope Groups,
            refuses NoSuchUser NoSuchConversation NotMember NotAllowed TooLong TooMany IdempotencyConflict ClockSkew
                Expired Importing Dissolved Declined Unchecked RateLimited,
            limits change_users[BanUsers.users] ban_reason_bytes[BanUsers.reason] ban_remove_seconds
                ban_searched_records ban_removed_messages user_group_adds,
            handler group::ban::ban;
        /// Removes a message, a reaction, a nickname or another text of a group, for its owner and admins.
        RemoveGroupContent = 337, "group.remove_content", RemoveContent => RemovedContent, User, Repeats,
            refuses NoSuchUser NoSuchConversation NotMember NotAllowed BadRange RateLimited,
            limits user_group_adds,
            handler moderation::remove_as_admin;
        /// Lifts bans. It does not make the users members again.
        UnbanUsers = 301, "group.unban", ChangeMembers => GroupReply, User, Repeats,
            service_scope Groups,
            refuses NoSuchConversation NotMember NotAllowed TooMany IdempotencyConflict ClockSkew Expired Importing
                Dissolved,
            limits change_users,
            handler group::ban::unban;
        /// Lists a group's bans, for its owner and admins.
        ListBans = 302, "group.bans", ListBans => BanList, User, Reads,
            service_scope Groups,
            refuses NoSuchConversation NotMember NotAllowed,
            limits page_members,
            handler group::ban::list;
        /// Returns whether users are online, and when they were last seen.
        AskPresence = 100, "presence.get", AskPresence => Presences, User, Reads,
            refuses NotAllowed TooMany,
            limits watched_users[AskPresence.users],
            handler presence::get;
        /// Subscribes to users' presence. Changes are pushed for five minutes.
        WatchPresence = 101, "presence.watch", AskPresence => Presences, User, Repeats,
            refuses NotAllowed TooMany,
            limits watched_users user_watches,
            handler presence::watch;
        /// Marks the requesting connection as foreground or background. It needs a `hello` with `attach`.
        SetPresence = 102, "presence.set", SetPresence => SetPresenceReply, User, Repeats,
            handler presence::set;
        /// Tells a conversation's connected members that the caller is typing.
        Typing = 103, "conversation.typing", Typing => TypingReply, User, Repeats,
            refuses NoSuchConversation NotMember,
            handler presence::typing;
        /// Selects the conversations whose messages this connection receives in full. For the other conversations, it
        /// receives only the newest seq_id. It needs a `hello` with `attach`.
        SetInterest = 104, "conversation.interest", SetInterest => SetInterestReply, User, Repeats,
            refuses BadState TooMany,
            limits interest_conversations[SetInterest.except];
        /// Lists the connected devices, and the devices registered for push notifications.
        ListDevices = 110, "device.list", ListDevices => DeviceList, User, Reads,
            refuses Forbidden,
            handler account::device::list;
        /// Disconnects devices, and signs them out.
        CloseDevices = 111, "device.close", CloseDevices => ClosedDevices, User, Repeats,
            refuses Forbidden,
            frame_bounds CloseDevices.name,
            handler account::device::close;
        /// Registers a device to get push notifications while its user is offline, for as long as the session lasts.
        RegisterDevice = 112, "device.register", RegisterDevice => DeviceReply, User, Repeats,
            refuses NoSuchUser NotAllowed TooLong LimitReached,
            limits push_token_bytes[RegisterDevice.device RegisterDevice.token] woken_devices shard_effects,
            frame_bounds RegisterDevice.provider,
            handler push::register;
        /// Ends a device's push notifications.
        RemoveDevice = 113, "device.remove", RemoveDevice => DeviceReply, User, Repeats,
            refuses NoSuchUser TooLong,
            limits push_token_bytes[RemoveDevice.device],
            handler push::remove;
        /// Starts or continues an upload. Returns a presigned HTTP request for the upload's next step.
        CreateMedia = 120, "media.create", CreateMedia => MediaUpload, User, Repeats,
            refuses NoSuchUser NoSuchConversation NotMember NotAllowed TooLong IdempotencyConflict LimitReached
                Declined Unchecked,
            limits media_type_bytes[CreateMedia.type] media_name_bytes[CreateMedia.name] media_bytes media_uploads
                media_day_bytes,
            frame_bounds CreateMedia.sha256,
            handler media::create;
        /// Returns a media file's metadata, and a presigned HTTP request that downloads it.
        GetMedia = 121, "media.get", GetMedia => Media, User, Reads,
            service_scope Moderation,
            refuses NotAllowed NoSuchMedia NotUploaded,
            handler media::get;
        /// Creates a bot that the caller owns. An administrator who makes this request must specify the bot's owner.
        CreateBot = 130, "bot.create", CreateBot => Bot, User, Repeats,
            refuses Forbidden NoSuchUser NotAllowed NameTaken BadName LimitReached Declined Unchecked,
            limits name_bytes[CreateBot.name] user_bots shard_effects,
            handler bot::create;
        /// Lists the caller's bots, with their keys.
        ListBots = 131, "bot.list", ListBots => BotList, User, Reads,
            refuses NoSuchUser,
            handler bot::list;
        /// Deletes a bot's account.
        RemoveBot = 132, "bot.remove", RemoveBot => AccountReply, User, Once,
            refuses NoSuchUser LimitReached,
            limits erasures shard_effects shard_unfinished,
            handler bot::remove;
        /// Creates an API key for a bot. The key is returned only in this response.
        AddBotKey = 133, "bot.key", AddBotKey => NewBotKey, User, Once,
            refuses NoSuchUser TooLong LimitReached,
            limits bot_keys bot_key_name_bytes[AddBotKey.name],
            frame_bounds AddBotKey.scopes,
            handler bot::add_key;
        /// Revokes a key, and signs out the connections that used it.
        RevokeBotKey = 134, "bot.revoke", RevokeBotKey => AccountReply, User, Repeats,
            refuses NoSuchUser,
            handler bot::revoke_key;
        /// Exchanges an API key for an access token. There is no refresh token.
        BotLogin = 135, "bot.login", BotLogin => Tokens, Anybody, Reads,
            refuses Unauthenticated,
            frame_bounds BotLogin.api_key,
            handler bot::login;
        /// Sets the webhook for a bot's incoming events. A generated signing secret is returned only in this response.
        SetBotWebhook = 136, "bot.webhook", SetBotWebhook => BotWebhook, User, Once,
            refuses NoSuchUser TooLong LimitReached,
            limits webhook_text_bytes[SetBotWebhook.url SetBotWebhook.secret] bot_webhooks,
            handler bot::set_webhook;
        /// Makes a bot's webhook deliver its events again from an earlier time.
        ReplayBotWebhook = 137, "bot.replay", ReplayBotWebhook => ReplayedWebhook, User, Repeats,
            refuses NoSuchUser,
            frame_bounds ReplayBotWebhook.position,
            handler bot::replay;
        /// Sets the lifetime of new messages, in a group or a 1:1 conversation.
        SetLifetime = 140, "conversation.expire", SetLifetime => GroupReply, User, Repeats,
            service_scope Groups,
            refuses NoSuchConversation NotMember NotAllowed IdempotencyConflict ClockSkew Expired LimitReached
                Importing Dissolved,
            limits lifetime_seconds lifetimes,
            handler group::settings::set_lifetime;
        /// Creates an account for a backend, whatever the registration policy.
        CreateUser = 241, "user.create", CreateUser => UserRef, Admin, Repeats,
            service_scope Users,
            refuses NotAllowed NameTaken BadName BadPassword TooLong LimitReached ScopeMissing,
            limits name_bytes[CreateUser.name] password_bytes_min password_bytes[CreateUser.password] password_queue
                external_id_bytes[CreateUser.external_id] profile_bytes[CreateUser.nickname] shard_effects,
            handler service::user::create;
        /// Lists all accounts, or those whose name or nickname contains a query.
        ListUsers = 242, "user.list", ListUsers => UserList, Admin, Reads,
            service_scope Users,
            refuses TooLong ScopeMissing,
            limits user_query_bytes[ListUsers.query] page_users,
            handler service::user::list;
        /// Issues access tokens for users, at the request of an application's backend.
        MintUserTokens = 243, "user.mint_tokens", MintTokens => MintedTokens, Admin, Reads,
            service_scope Tokens,
            refuses NoSuchUser TooMany ScopeMissing,
            limits mint_names external_id_bytes,
            handler admin::mint_tokens;
        /// Ends a user's access, and prevents sign-in until `user.reinstate`.
        SuspendUser = 350, "user.suspend", OfAccount => ChangedUser, Admin, Repeats,
            service_scope Accounts,
            refuses NoSuchUser LimitReached ScopeMissing,
            limits external_id_bytes[OfAccount.external_id] shard_effects shard_unfinished,
            handler service::account::suspend;
        /// Lets a suspended user sign in again. Their earlier tokens stay invalid.
        ReinstateUser = 351, "user.reinstate", OfAccount => ChangedUser, Admin, Repeats,
            service_scope Accounts,
            refuses NoSuchUser LimitReached ScopeMissing,
            limits external_id_bytes shard_effects shard_unfinished,
            handler service::account::reinstate;
        /// Deletes an account and its bots permanently, and frees its external id.
        DeleteUser = 352, "user.delete", DeleteUser => DeletedUser, Admin, Once,
            service_scope Accounts,
            refuses NoSuchUser LimitReached ScopeMissing,
            limits external_id_bytes[DeleteUser.external_id] erasures shard_effects shard_unfinished,
            handler service::account::delete;
        /// Erases what a user has written, also after their account was deleted. Responds once no reader can see it.
        EraseAccount = 353, "user.erase", OfAccount => UserErasure, Admin, Once,
            service_scope Accounts,
            refuses NoSuchUser LimitReached ScopeMissing,
            limits external_id_bytes erasures,
            handler service::account::erase;
        /// Reports whether a user's erasure is still pending on any node.
        GetUserErasure = 354, "user.erasure", OfAccount => UserErasure, Admin, Reads,
            service_scope Accounts,
            refuses NoSuchUser ScopeMissing,
            limits external_id_bytes,
            handler service::account::erasure;
        /// Sets a user's password without the old one, and signs them out everywhere.
        SetUserPassword = 355, "user.set_password", SetUserPassword => ChangedUser, Admin, Repeats,
            service_scope Accounts,
            refuses NoSuchUser NotAllowed BadPassword ScopeMissing,
            limits external_id_bytes[SetUserPassword.external_id] password_bytes_min
                password_bytes[SetUserPassword.password] password_queue,
            handler service::account::set_password;
        /// Gives an existing account an external id, and frees the one that it had.
        SetExternalId = 356, "user.set_external_id", SetExternalId => ChangedUser, Admin, Repeats,
            service_scope Accounts,
            refuses NoSuchUser NotAllowed NameTaken LimitReached ScopeMissing,
            limits external_id_bytes[SetExternalId.external_id] shard_effects,
            handler service::account::set_external_id;
        /// Lets a single sign-on identity sign in to an account.
        LinkIdentity = 357, "user.link_identity", LinkIdentity => ChangedUser, Admin, Repeats,
            service_scope Accounts,
            refuses NoSuchUser NotAllowed NameTaken ScopeMissing,
            limits external_id_bytes[LinkIdentity.external_id],
            frame_bounds LinkIdentity.issuer LinkIdentity.subject,
            handler service::account::link_identity;
        /// Takes a single sign-on identity from its account, and signs that account out everywhere.
        UnlinkIdentity = 358, "user.unlink_identity", ExternalIdentity => ChangedUser, Admin, Repeats,
            service_scope Accounts,
            refuses NoSuchUser NotAllowed ScopeMissing,
            handler service::account::unlink_identity;
        /// Sends a system message to a user or a group.
        SendSystemMessage = 244, "system.send", SendSystemMessage => SystemMessageReply, Admin, Repeats,
            service_scope System,
            refuses NoSuchUser NoSuchConversation NotAllowed TooLong IdempotencyConflict ClockSkew Expired
                LimitReached Importing Dissolved ScopeMissing,
            limits signal_bytes[SendSystemMessage.text] unread_signals_for_friends,
            handler service::system::send;
        /// Starts a background job that sends a system message to every user, once each.
        BeginBroadcast = 245, "system.broadcast", BeginBroadcast => Broadcast, Admin, Repeats,
            service_scope System,
            refuses NotAllowed TooLong IdempotencyConflict LimitReached ScopeMissing,
            limits broadcast_bytes[BeginBroadcast.text] broadcasts,
            handler service::system::broadcast;
        /// Lists the newest broadcasts with their progress.
        ListBroadcasts = 246, "system.broadcasts", ListBroadcasts => BroadcastList, Admin, Reads,
            service_scope System,
            refuses ScopeMissing,
            handler service::system::list_broadcasts;
        /// Creates a service key. The key is returned only in this response.
        CreateServiceKey = 247, "service_key.create", CreateServiceKey => NewServiceKey, Admin, Once,
            refuses NotAllowed NameTaken LimitReached,
            limits service_keys service_key_name_bytes[CreateServiceKey.name],
            frame_bounds CreateServiceKey.scopes,
            handler service::key::create;
        /// Lists the service keys, without their secrets.
        ListServiceKeys = 248, "service_key.list", ListServiceKeys => ServiceKeyList, Admin, Reads,
            service_scope Operator,
            handler service::key::list;
        /// Revokes a service key, and ends the tokens that it minted and the push registrations made with either.
        RevokeServiceKey = 249, "service_key.revoke", RevokeServiceKey => RevokedServiceKey, Admin, Once,
            service_scope Operator,
            frame_bounds RevokeServiceKey.name,
            handler service::key::revoke;
        /// Verifies the service key of an HTTP request. Only gateways may call this operation; a client gets
        /// `forbidden`.
        ExchangeServiceKey = 250, "service_key.exchange", ExchangeServiceKey => Tokens, Anybody, Reads,
            refuses Unauthenticated Forbidden NoSuchUser AccountDisabled ScopeMissing,
            frame_bounds ExchangeServiceKey.key ExchangeServiceKey.act_as,
            handler service::key::exchange;
        /// Reports a message to the moderators. See `docs/operations/moderation.md`.
        ReportMessage = 330, "message.report", ReportMessage => ReportReply, User, Repeats,
            refuses NoSuchConversation NotAllowed TooLong BadRange RateLimited,
            limits user_reports report_text_bytes[ReportMessage.text] report_content_bytes[ReportMessage.signed_message],
            frame_bounds ReportMessage.reason,
            handler moderation::report_message;
        /// Reports a user to the moderators.
        ReportUser = 331, "user.report", ReportUser => ReportReply, User, Repeats,
            refuses NoSuchUser NoSuchConversation NotAllowed TooLong BadRange RateLimited,
            limits user_reports report_text_bytes[ReportUser.text],
            frame_bounds ReportUser.reason,
            handler moderation::report_user;
        /// Reports a group to the moderators.
        ReportGroup = 332, "group.report", ReportGroup => ReportReply, User, Repeats,
            refuses NoSuchConversation NotAllowed TooLong RateLimited,
            limits user_reports report_text_bytes[ReportGroup.text],
            frame_bounds ReportGroup.reason,
            handler moderation::report_group;
        /// Lists reports, without what was reported.
        ListReports = 333, "report.list", ListReports => ReportList, Admin, Reads,
            service_scope Reports,
            refuses NotAllowed ScopeMissing,
            limits operator_page,
            frame_bounds ListReports.status,
            handler moderation::list;
        /// Returns a report, a copy of what was reported, what is there now, and the files of both.
        GetReport = 334, "report.get", GetReport => ReportDetails, Admin, Reads,
            service_scope Reports,
            refuses NotAllowed BadRange ScopeMissing,
            handler moderation::get;
        /// Closes a report, or opens it again.
        ResolveReport = 335, "report.resolve", ResolveReport => Report, Admin, Repeats,
            service_scope Reports,
            refuses NotAllowed TooLong BadRange ScopeMissing,
            limits report_note_bytes[ResolveReport.note],
            frame_bounds ResolveReport.status,
            handler moderation::resolve;
        /// Removes a message, a signal, a reaction, a greeting, or a text or avatar of a user or group.
        RemoveContent = 336, "moderation.remove", RemoveContent => RemovedContent, Admin, Repeats,
            service_scope Reports,
            refuses NoSuchUser NoSuchConversation NotMember NotAllowed BadRange Importing Dissolved ScopeMissing,
            frame_bounds RemoveContent.field RemoveContent.reaction,
            handler moderation::remove;
        /// Creates accounts in bulk.
        ImportUsers = 900, "admin.import_users", ImportUsers => ImportedUsers, Admin, Once,
            refuses NotAllowed NameTaken BadName LimitReached,
            limits name_bytes[ImportUser.name] external_id_bytes[ImportUser.external_id] shard_effects,
            frame_bounds ImportUsers.users ImportUser.password_phc ImportUser.issuer ImportUser.subject,
            handler admin::import_users;
        /// Issues access tokens for users, at the request of an administrator.
        MintTokens = 901, "admin.mint_tokens", MintTokens => MintedTokens, Admin, Reads,
            refuses NoSuchUser TooMany,
            limits mint_names[MintTokens.names MintTokens.external_ids] external_id_bytes,
            handler admin::mint_tokens;
        /// Lists every shard. One that the node does not store is described by another node's replica.
        ListShards = 902, "admin.list_shards", ListShards => ShardList, Admin, Reads,
            service_scope Operator,
            handler admin::list_shards;
        /// Moves the shards' journal entries to segment files ("seals" them). Responds once every new segment is
        /// durable.
        SealShards = 903, "admin.seal_shards", SealShards => SealedShards, Admin, Once,
            frame_bounds SealShards.shards,
            handler admin::seal_shards;
        /// Times a durable commit on every shard. Any signed-in user may call it.
        Probe = 904, "health.probe", Probe => ProbeReply, User, Repeats,
            handler admin::probe;
        /// Opens a consistent snapshot for export. Responds once every shard has applied the `Seal` command that marks
        /// the snapshot's position in its log. With `every_shard`, unchanged shards are sealed again too.
        OpenExport = 910, "admin.open_export", OpenExport => OpenedExport, Admin, Once,
            limits exports,
            handler admin::export::open;
        /// Lists the snapshot and its files, once the segments are written.
        ListExport = 911, "admin.list_export", ListExport => ExportList, Admin, Once,
            handler admin::export::list;
        /// Reads bytes of an export's file.
        ReadExport = 912, "admin.read_export", ReadExport => ExportPiece, Admin, Once,
            refuses BadState,
            frame_bounds ReadExport.path,
            handler admin::export::read;
        /// Releases the snapshot of an export.
        CloseExport = 913, "admin.close_export", CloseExport => ClosedExport, Admin, Once,
            handler admin::export::close;
        /// Reads committed entries of a shard's log. Returns none if the node no longer has the first requested entry.
        ReadEntries = 914, "admin.read_entries", ReadEntries => LogEntries, Admin, Once,
            handler admin::export::entries;
        /// Reads a chunk of a media file from any node's directory, for a backup.
        ReadMedia = 915, "admin.read_media", ReadMedia => MediaPiece, Admin, Reads,
            handler admin::media::read;
        /// Sends a part of a segment or a media file from the node that stores it to a presigned URL.
        UploadBackupPart = 916, "admin.upload_backup_part", UploadBackupPart => UploadedBackupPart, Admin, Once,
            frame_bounds UploadBackupPart.path UploadBackupPart.url,
            handler admin::export::upload;
        /// Deletes a conversation's oldest records.
        Trim = 920, "admin.trim", Trim => TrimReply, Admin, Repeats,
            refuses NoSuchConversation BadRange,
            handler conversation::trim;
        /// Sets how long a conversation's records are kept.
        Retain = 921, "admin.retain", Retain => RetainReply, Admin, Repeats,
            refuses NoSuchConversation Importing,
            handler conversation::retain;
        /// Erases a user's messages. Responds with the status of the erasure once no reader can see the messages. The
        /// files that hold them are rewritten later.
        EraseUser = 922, "admin.erase_user", EraseUser => Erasures, Admin, Once,
            refuses NoSuchUser LimitReached,
            limits erasures,
            frame_bounds EraseUser.name,
            handler account::erasure::erase_user;
        /// Lists the erasures that are unfinished.
        ListErasures = 923, "admin.list_erasures", ListErasures => Erasures, Admin, Reads,
            service_scope Operator,
            handler account::erasure::list_erasures;
        /// Lists the compactions that are due. With `begin`, starts them and does not wait.
        Compact = 924, "admin.compact", Compact => CompactPlans, Admin, Once,
            handler admin::storage::compact;
        /// Applies retention now, and reports what was trimmed.
        Sweep = 925, "admin.sweep", Sweep => SweptShards, Admin, Once,
            handler admin::storage::sweep;
        /// Runs a batch of import commands in order, and responds once those that are not refused are in the log. Every
        /// command is idempotent. They are commands 30 to 38, 64, 213 and 240 to 248 of `docs/format.md`.
        ImportSteps = 930, "admin.import_steps", ImportSteps => ImportedSteps, Admin, Once,
            refuses NoSuchUser NoSuchConversation NotMember NotAllowed NameTaken BadRange IdempotencyConflict ClockSkew
                LimitReached Importing NotEmpty Dissolved,
            limits imported_members,
            frame_bounds ImportSteps.batch,
            handler import::apply;
        /// Reports which of the accounts, names and conversations to be imported already exist.
        LookImport = 931, "admin.look_import", LookImport => ImportLook, Admin, Repeats,
            refuses TooMany,
            limits import_look[LookImport.users LookImport.names LookImport.conversations],
            handler import::lookup;
        /// Reports what `admin.import_users` would do with each account, and changes nothing.
        CheckUsers = 932, "admin.check_users", ImportUsers => CheckedUsers, Admin, Reads,
            refuses NotAllowed NameTaken BadName TooMany,
            limits name_bytes external_id_bytes import_look,
            handler import::check_users;
        /// Returns what an import needs to add only what is new: which accounts are deleted or erased, and the headers
        /// of conversations' records.
        InspectImport = 933, "admin.inspect_import", InspectImport => ImportInspection, Admin, Reads,
            refuses TooMany,
            limits import_look[InspectImport.users InspectImport.conversations InspectImport.identities ImportCursor.users],
            frame_bounds ExternalIdentity.issuer ExternalIdentity.subject,
            handler import::inspect;
        /// Like `media.create`, for a file of an imported message. It does not count towards its owner's quotas.
        ImportMedia = 934, "admin.import_media", ImportMedia => MediaUpload, Admin, Repeats,
            refuses NoSuchUser NotAllowed TooLong,
            limits media_type_bytes media_name_bytes media_bytes,
            handler media::import;
        /// Returns each node's report on itself and its replicas. An unreachable node is listed with the reason. With a
        /// replica count, also lists the nodes of every shard.
        LookAtCluster = 940, "admin.look_at_cluster", LookAtCluster => ClusterReport, Admin, Reads,
            service_scope Operator,
            handler cluster::cluster_report;
        /// Transfers shard leadership. Responds once each transfer has completed or been refused. A transfer to an
        /// unreachable or lagging node is refused.
        TransferLeads = 941, "admin.transfer_leads", TransferLeads => TransferredLeads, Admin, Once,
            frame_bounds TransferLeads.shards,
            handler admin::leadership::transfer;
        /// Raises all nodes and shards to the newest format level and then responds, or lists the obstacles and changes
        /// nothing. See `docs/operations/upgrade.md`.
        UpgradeCluster = 942, "admin.upgrade_cluster", UpgradeCluster => UpgradedCluster, Admin, Repeats,
            frame_bounds UpgradeCluster.without,
            handler admin::upgrade::upgrade;
        /// Starts moving a node's leaderships and clients to other nodes. See `docs/operations/membership.md`.
        DrainNode = 943, "admin.drain_node", DrainNode => NodeChange, Admin, Repeats,
            refuses NotAllowed,
            handler admin::membership::drain;
        /// Starts removing a node from the cluster.
        RemoveNode = 944, "admin.remove_node", RemoveNode => NodeChange, Admin, Repeats,
            refuses NotAllowed,
            handler admin::membership::remove;
        /// Starts replacing a node.
        ReplaceNode = 945, "admin.replace_node", ReplaceNode => NodeChange, Admin, Repeats,
            refuses NotAllowed,
            handler admin::membership::replace;
        /// Ends a node's drain, removal or replacement, and returns the node to service.
        CancelNodeChange = 946, "admin.cancel_node_change", CancelNodeChange => NodeChange, Admin, Once,
            refuses NotAllowed,
            handler admin::membership::cancel;
        /// Returns a node's state and the progress of its latest change.
        GetNodeChange = 947, "admin.get_node_change", GetNodeChange => NodeChange, Admin, Reads,
            refuses NotAllowed,
            handler admin::membership::progress;
        /// Makes every node verify its stored files, and repair the corrupt ones. `ClusterReport` shows the progress.
        /// See `docs/operations/repair.md`.
        StartScrub = 948, "admin.start_scrub", StartScrub => StartedScrub, Admin, Repeats,
            handler admin::scrub::start;
        /// Makes every node move its media files to the S3 store, and reports each node's progress. See
        /// `docs/operations/media.md`.
        MoveMedia = 949, "admin.move_media", MoveMedia => MediaMoves, Admin, Repeats,
            handler admin::media::move_to_bucket;
        /// Creates, changes or removes an event webhook.
        SetWebhook = 950, "webhook.set", SetWebhook => WebhookList, Admin, Repeats,
            refuses TooLong LimitReached,
            limits webhook_name_bytes[SetWebhook.name] webhook_text_bytes[SetWebhook.url SetWebhook.secret] webhooks,
            handler admin::webhook::set;
        /// Lists the event webhooks, with their progress.
        ListWebhooks = 951, "webhook.list", ListWebhooks => WebhookList, Admin, Reads,
            service_scope Operator,
            handler admin::webhook::list;
        /// Makes a webhook deliver its events again from an earlier time.
        ReplayWebhook = 952, "webhook.replay", ReplayWebhook => ReplayedWebhook, Admin, Repeats,
            frame_bounds ReplayWebhook.name ReplayWebhook.position,
            handler admin::webhook::replay;
        /// Lists the audit log of administrative actions, newest first. See `docs/operations/audit.md`.
        ListAuditEntries = 960, "admin.list_audit", ListAuditEntries => AuditEntries, Admin, Reads,
            service_scope Operator,
            limits operator_page,
            frame_bounds ListAuditEntries.operations ListAuditEntries.actor,
            handler operator::audit::list;
        /// Reports where a message is stored, and who can see it, has received it and was notified of it. See
        /// `docs/operations/explain.md`.
        ExplainMessage = 961, "admin.explain_message", ExplainMessage => MessageExplanation, Admin, Reads,
            service_scope Operator,
            refuses NoSuchUser NoSuchConversation BadRange,
            limits operator_page,
            handler operator::explain::explain;
        /// Does what `user.list` does, for an operator.
        AdminListUsers = 962, "admin.list_users", ListUsers => UserList, Admin, Reads,
            service_scope Operator,
            refuses TooLong,
            limits user_query_bytes page_users,
            handler service::user::list;
        /// Searches for users like `user.find`, but on behalf of an operator.
        AdminFindUsers = 963, "admin.find_users", FindUsers => FoundUsers, Admin, Reads,
            service_scope Operator,
            refuses TooMany,
            limits find_users external_id_bytes,
            handler account::find;
        /// Reports a user's account, sessions and devices.
        InspectUser = 964, "admin.inspect_user", InspectUser => UserDetails, Admin, Reads,
            service_scope Operator,
            refuses NoSuchUser,
            frame_bounds InspectUser.name,
            handler operator::directory::inspect_user;
        /// Signs a user out of one session, or of all.
        EndSessions = 965, "admin.end_sessions", EndSessions => AccountReply, Admin, Repeats,
            service_scope Operator,
            refuses NoSuchUser,
            handler operator::directory::end_sessions;
        /// Lists all groups.
        ListGroups = 966, "admin.list_groups", ListGroups => GroupList, Admin, Reads,
            service_scope Operator,
            limits operator_page,
            handler operator::directory::list_groups;
        /// Lists a group's members like `group.members`, but on behalf of an operator.
        AdminListMembers = 967, "admin.list_members", ListMembers => MemberList, Admin, Reads,
            service_scope Operator,
            refuses NoSuchConversation,
            limits page_members,
            handler group::membership::members;
        /// Starts placing each shard on a given number of the nodes. See `docs/operations/placement.md`.
        SetReplicas = 980, "admin.set_replicas", SetReplicas => ShardPlacement, Admin, Repeats,
            refuses NotAllowed,
            handler admin::placement::set_replicas;
        /// Starts evening out replicas and leaders.
        Rebalance = 981, "admin.rebalance", Rebalance => ShardPlacement, Admin, Repeats,
            refuses NotAllowed,
            handler admin::placement::rebalance;
        /// Starts moving one replica to another node.
        MoveReplica = 982, "admin.move_replica", MoveReplica => ShardPlacement, Admin, Repeats,
            refuses NotAllowed,
            handler admin::placement::move_replica;
        /// Returns what each node holds and leads, and what has yet to move.
        GetPlacement = 983, "admin.get_placement", GetPlacement => ShardPlacement, Admin, Reads,
            refuses NotAllowed,
            handler admin::placement::progress;
        /// Starts or cancels splits of shards. See `docs/operations/growing.md`.
        SplitShards = 984, "admin.split_shards", SplitShards => ShardPlacement, Admin, Repeats,
            refuses NotAllowed,
            frame_bounds SplitShards.shards,
            handler admin::split::split_shards;
        /// Sets or unsets limits, abuse controls and the log level for every process. See
        /// `docs/operations/configuration.md`.
        ChangeSettings = 985, "admin.change_settings", ChangeSettings => SettingList, Admin, Repeats,
            frame_bounds ChangeSettings.set ChangeSettings.unset,
            handler admin::settings::change;
        /// Lists the keys that the cluster can set, with their values.
        GetSettings = 986, "admin.get_settings", GetSettings => SettingList, Admin, Reads,
            handler admin::settings::list;
    }
    pushes {
        /// New or missed records. It needs a `hello` with `attach`.
        Deliver = 200, "push.deliver", Deliver;
        /// The conversations that have changed since the session cursor. It needs a `hello` with `attach`.
        Attached = 201, "push.attached", Attached;
        /// The end of a slot's catch-up. It needs a `hello` with `attach`.
        CaughtUp = 202, "push.caught_up", CaughtUp;
        /// The session cursor is no longer valid. It needs a `hello` with `attach`.
        CursorReset = 203, "push.cursor_reset", CursorReset;
        /// Messages were accepted, but are not yet durable. It needs `Send.want_accepted`.
        Accepted = 204, "push.accepted", Accepted;
        /// Changes to delivered and read cursors, and to the user's conversation settings. It needs a `hello` with
        /// `attach`.
        Receipts = 205, "push.receipts", Receipts;
        /// The client should reconnect elsewhere. Any connection can get it.
        Drain = 206, "push.drain", Drain;
        /// The reason why the server is about to close the connection. Any connection can get it.
        Closing = 207, "push.closing", Error;
        /// Another member is typing. It needs a `hello` with `attach`.
        TypingHint = 208, "push.typing", Typing;
        /// Changes in users' presence. It needs `presence.watch`.
        PresenceHint = 209, "push.presence", Presences;
        /// The newest seq_id of each conversation for which the client is not sent the messages themselves. It needs an
        /// interest.
        Heads = 210, "push.heads", Heads;
        /// A piece of a streamed message. It needs a `hello` with `attach`.
        StreamHint = 211, "push.stream", StreamPiece;
        /// A room's next records, or the end of a watch. It needs `group.watch`.
        Watched = 212, "push.watched", Watched;
        /// A call has changed, or is still ringing. It needs a `hello` with `attach`.
        CallHint = 213, "push.call", Call;
        /// A signal from the other device of a call. It needs a `hello` with `attach`.
        CallSignalHint = 214, "push.call_signal", CallSignal;
        /// An erasure or a moderator has removed text without a record. It needs a `hello` with `attach`.
        RedactedHint = 215, "push.redacted", Redacted;
    }
}
