//! The lines of the plain format, and the checks that need only one line. `docs/format/plain.md` describes the fields.
//!
//! Invariant: an entry is valid only if parsing it recorded no problem in its [`Fields`].

use fanout::extras::MEDIA_MAX;
use fanout::service::rules;
use fanout::{Limits, RequestError};
use sequencer::Level;
use sequencer::state::ExternalIdRow;

use super::attachments::Attachments;
use super::fields::{Fields, Names, excerpt, flag, id, integer, text};
use super::time::Moment;
use crate::data::import::merge::model::Attachment;

const CONVERSATION: Names = &["conversation", "conversation_id"];
const USER: Names = &["user", "user_id"];
const MESSAGE: Names = &["message", "message_id"];
const SENDER: Names = &["sender", "sender_id"];
const RECIPIENT: Names = &["recipient", "recipient_id"];
/// The id of the disabled account that stands for deleted senders, and owns groups without members. No id in the input
/// has a tab.
pub const NOBODY: &str = "\tnobody";

/// One line of the input. Times are in milliseconds since 1970.
pub enum Entry {
    Message(Message),
    User {
        id: String,
        name: Option<String>,
        hash: Option<String>,
        nickname: Option<String>,
        external_id: Option<String>,
        issuer: Option<String>,
        subject: Option<String>,
        is_disabled: Option<bool>,
    },
    Conversation {
        id: String,
        title: Option<String>,
        is_direct: Option<bool>,
        created: Option<u64>,
        is_archived: Option<bool>,
    },
    Member {
        conversation: String,
        user: String,
        role: &'static str,
        joined: Option<u64>,
        left: Option<u64>,
    },
    Contact {
        user: String,
        peer: String,
        is_block: bool,
    },
    Reaction {
        conversation: Option<String>,
        message: String,
        user: String,
        reaction: String,
    },
    Read {
        conversation: Option<String>,
        message: Option<String>,
        user: String,
        time: Option<u64>,
    },
    Files {
        conversation: Option<String>,
        message: String,
        files: Vec<Attachment>,
    },
}

pub struct Message {
    pub conversation: String,
    pub id: Option<String>,
    pub sender: String,
    pub recipient: Option<String>,
    pub time: Option<Moment>,
    pub index: Option<i64>,
    pub text: String,
    pub reply_to: Option<String>,
    pub thread: Option<String>,
    pub files: Vec<Attachment>,
    pub is_deleted: bool,
}

/// A parser of one row.
pub struct Parser<'a> {
    pub fields: &'a mut Fields,
    pub limits: &'a Limits,
    pub attachments: &'a Attachments<'a>,
}

impl Parser<'_> {
    /// Returns `None` if the type is unknown. An invalid field is absent or empty in the entry.
    pub fn parse(mut self) -> Option<Entry> {
        let kind = self.fields.optional(&["type"], |kind| Ok(kind.to_ascii_lowercase()));
        let entry = match kind.as_deref().unwrap_or("message") {
            "message" => self.message(),
            "user" => self.user(),
            "conversation" => self.conversation(),
            "member" => self.member(),
            "friend" => self.contact(&["friend", "friend_id", "peer"], false),
            "block" => self.contact(&["blocked", "blocked_id", "peer"], true),
            "reaction" => self.reaction(),
            "read" => self.read(),
            "file" => self.files_of_message(),
            other => {
                let known = "message, user, conversation, member, friend, block, reaction, read or file";
                return self.fields.check("type", Err(format!("{} is not {known}", excerpt(other))));
            }
        };
        Some(entry)
    }

    fn message(&mut self) -> Entry {
        let sender = match self.fields.is_null(SENDER) {
            true => {
                self.fields.assumptions.push("messages whose sender is empty get the sender \"Deleted user\"");
                NOBODY.into()
            }
            false => self.fields.required(SENDER, id),
        };
        let recipient = self.fields.optional(RECIPIENT, id);
        let is_deleted = self.fields.optional(&["deleted", "is_deleted"], flag) == Some(true);
        let conversation = match &recipient {
            // No id in the input has a tab.
            Some(peer) => (self.fields.optional(CONVERSATION, id))
                .unwrap_or_else(|| format!("{}\t{}", peer.min(&sender), peer.max(&sender))),
            None => self.fields.required(CONVERSATION, id),
        };
        // The files of a deleted message may be gone.
        let files = if is_deleted { self.without_files() } else { self.files() };
        let text = self.message_text(!files.is_empty() || is_deleted);
        let own_id = self.fields.optional(&["id", "message_id"], id);
        Entry::Message(Message {
            conversation,
            sender,
            recipient,
            text,
            time: self.fields.moment(&["sent_at", "created_at", "timestamp", "time"]),
            index: self.fields.optional(&["index"], integer),
            reply_to: self.fields.optional(&["reply_to", "reply_to_id"], id),
            // In many systems, a root names itself.
            thread: self.fields.optional(&["thread", "thread_id"], id).filter(|root| Some(root) != own_id.as_ref()),
            id: own_id,
            files,
            is_deleted,
        })
    }

    fn message_text(&mut self, is_optional: bool) -> String {
        let text = self.fields.verbatim("text");
        self.fields.ensure(text.is_some() || is_optional, "text is missing");
        let text = text.unwrap_or_default();
        self.fields.check("text", check_size(&text, self.limits.text_bytes, "text_bytes"));
        text
    }

    fn user(&mut self) -> Entry {
        let name = self.fields.optional(&["username", "name"], text);
        let given = self.fields.optional(&["user", "user_id", "id"], id);
        let id = given.or_else(|| self.fields.check("name", id(name.as_ref()?)));
        self.fields.ensure(id.is_some(), "id is missing");
        let nickname = |nickname: &str| {
            check_size(nickname, self.limits.profile_bytes, "profile_bytes")?;
            rules::check_profile_nickname(nickname).map_err(|error| cause(&error, "nickname"))?;
            text(nickname)
        };
        let (issuer, subject) =
            (self.fields.optional(&["issuer"], text), self.fields.optional(&["subject"], external_id));
        // A query gives every user the issuer, also those who have no subject.
        self.fields.ensure(issuer.is_some() || subject.is_none(), "issuer is missing");
        Entry::User {
            id: id.unwrap_or_default(),
            name,
            hash: self.fields.optional(&["password_hash", "password_phc"], password_hash),
            nickname: self.fields.optional(&["nickname", "display_name"], nickname),
            external_id: self.fields.optional(&["external_id"], external_id),
            subject: subject.filter(|_| issuer.is_some()),
            issuer,
            is_disabled: self.fields.optional(&["disabled", "is_disabled"], flag),
        }
    }

    fn conversation(&mut self) -> Entry {
        let is_direct = self.fields.optional(&["direct", "is_direct"], flag);
        let title = |title: &str| rules::check_title(title, self.limits).map_err(|it| cause(&it, "")).and(text(title));
        Entry::Conversation {
            id: self.fields.required(&["conversation", "conversation_id", "id"], id),
            // A 1:1 has no name, so one that is given is reported as ignored.
            title: if is_direct == Some(true) { None } else { self.fields.optional(&["name", "title"], title) },
            is_direct,
            created: self.fields.time(&["created_at"]),
            is_archived: self.fields.optional(&["archived", "is_archived"], flag),
        }
    }

    fn member(&mut self) -> Entry {
        let (joined, left) = (self.fields.time(&["joined_at"]), self.fields.time(&["left_at"]));
        self.fields.ensure(left.is_none() || joined <= left, "left_at is before joined_at");
        Entry::Member {
            conversation: self.fields.required(CONVERSATION, id),
            user: self.fields.required(USER, id),
            role: self.fields.optional(&["role"], role).unwrap_or("member"),
            joined,
            left,
        }
    }

    fn contact(&mut self, peer: Names, is_block: bool) -> Entry {
        let (mut user, mut peer) = (self.fields.required(USER, id), self.fields.required(peer, id));
        self.fields.ensure(user != peer, "users cannot befriend or block themselves");
        if !is_block && user > peer {
            std::mem::swap(&mut user, &mut peer);
        }
        Entry::Contact { user, peer, is_block }
    }

    fn reaction(&mut self) -> Entry {
        let reaction = |text: &str| rules::normalize_reaction(text, self.limits).map_err(|it| cause(&it, "reaction"));
        Entry::Reaction {
            conversation: self.fields.optional(CONVERSATION, id),
            message: self.fields.required(MESSAGE, id),
            user: self.fields.required(USER, id),
            reaction: self.fields.required(&["reaction", "emoji"], reaction),
        }
    }

    fn read(&mut self) -> Entry {
        let (conversation, message) = (self.fields.optional(CONVERSATION, id), self.fields.optional(MESSAGE, id));
        self.fields.ensure(conversation.is_some() || message.is_some(), "conversation is missing");
        let time = if message.is_none() { self.fields.time(&["read_at"]) } else { None };
        Entry::Read { conversation, message, user: self.fields.required(USER, id), time }
    }

    fn files_of_message(&mut self) -> Entry {
        let files = self.files();
        self.fields.ensure(!files.is_empty(), "file is missing");
        let conversation = self.fields.optional(CONVERSATION, id);
        Entry::Files { conversation, message: self.fields.required(MESSAGE, id), files }
    }

    fn without_files(&mut self) -> Vec<Attachment> {
        ["file", "files", "file_name", "file_type"].into_iter().for_each(|name| drop(self.fields.list(name)));
        Vec::new()
    }

    fn files(&mut self) -> Vec<Attachment> {
        let paths = [self.fields.list("file"), self.fields.list("files")].concat();
        if paths.len() > MEDIA_MAX {
            self.fields.problems.push(format!("a message can have at most {MEDIA_MAX} files"));
        }
        let (name, mime) = match paths.len() {
            1 => (self.fields.optional(&["file_name"], text), self.fields.optional(&["file_type"], text)),
            _ => (None, None),
        };
        let find = |path: &String| self.attachments.find(path.trim(), name.as_deref(), mime.as_deref());
        paths.iter().filter_map(|path| self.fields.check("file", find(path))).collect()
    }
}

fn role(text: &str) -> Result<&'static str, String> {
    let known = ["owner", "admin", "member"].into_iter().find(|role| role.eq_ignore_ascii_case(text));
    known.ok_or_else(|| format!("{} is not owner, admin or member", excerpt(text)))
}

fn password_hash(hash: &str) -> Result<String, String> {
    let hash = skein_input::foreign_hash::usable_hash(hash);
    rules::check_imported_hash(hash, Level::NEWEST).map_err(|error| cause(&error, "password_phc")).and(text(hash))
}

/// Checks an external id like any other, but keeps its spelling, by which a backend will look it up.
fn external_id(given: &str) -> Result<String, String> {
    const { assert!(super::fields::ID_BYTES_MAX <= ExternalIdRow::BYTES_MAX) };
    id(given).and(text(given))
}

fn check_size(text: &str, bytes_max: u64, limit: &str) -> Result<(), String> {
    match text.len() as u64 {
        bytes if bytes > bytes_max => Err(format!("has {bytes} bytes, but limits.{limit} is {bytes_max}")),
        _ => Ok(()),
    }
}

/// Returns a service's error without the protocol field that it begins with.
fn cause(error: &RequestError, field: &str) -> String {
    error.message.strip_prefix(field).unwrap_or(&error.message).trim_start_matches([':', ' ']).to_owned()
}
