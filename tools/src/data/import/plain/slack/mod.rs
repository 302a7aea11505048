//! Reads a Slack export as rows of the plain format. `docs/operations/slack.md` lists what is kept.
//!
//! Invariants: the rows have Slack's own ids, so a later export tops up an earlier one. Memory holds the names of the
//! users and channels, and one day of one channel.

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Context;
use rusqlite::Connection;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tempfile::TempDir;
use unicode_normalization::UnicodeNormalization;

use super::inputs::{Inputs, position};
use super::read::Value;
use super::stage::{Loader, Options};
use crate::common::progress::Progress;

mod archive;
mod format;
mod layout;
mod text;

use archive::{Archive, USER_LISTS};
use format::{Author, Channel, Message, Profile, User};

/// Maximum size of a JSON file. That of 100,000 users has about 200 MiB.
const JSON_BYTES_MAX: u64 = 256 << 20;
const GROUP_LISTS: [&str; 3] = ["channels.json", "groups.json", "mpims.json"];
const DIRECT_LIST: &str = "dms.json";
/// Where the tools that download an export's files put each: `__uploads/ID/NAME`.
const UPLOADS: &str = "__uploads";
/// The beginning of the folders with the comments on canvases and lists. A channel's name has no capitals.
const FILE_COMMENTS: &str = "FC";
/// The beginnings of the subtypes of Slack's own notices, and of the records that track changes.
const NOTICES: [&str; 10] = [
    "channel_",
    "group_",
    "mpdm_",
    "bot_add",
    "bot_remove",
    "pinned_item",
    "unpinned_item",
    "reminder_add",
    "message_changed",
    "message_deleted",
];

pub struct Export {
    path: PathBuf,
    archive: Archive,
    /// The attached files, named by the numbers of their entries.
    files: TempDir,
}

impl Export {
    pub fn open(path: &Path) -> anyhow::Result<Export> {
        let files =
            tempfile::Builder::new().prefix("skein-slack-").tempdir().context("cannot create a temporary directory")?;
        Ok(Export { path: path.into(), archive: Archive::open(path)?, files })
    }

    /// The entries, by their numbers.
    pub fn inputs(&self) -> Inputs {
        let mut paths = vec![self.path.clone(); self.archive.entries.values().max().map_or(0, |last| last + 1)];
        self.archive.entries.iter().for_each(|(name, number)| paths[*number].push(name));
        Inputs { paths, files_dir: None, unit: "item" }
    }

    /// Stages the export, and returns the number of rows.
    pub fn load(&mut self, db: &Connection, inputs: &Inputs, options: Options<'_>) -> anyhow::Result<u64> {
        let progress = Progress::begin("read", self.archive.entries.len() as u64);
        let (loader, files) = (Loader::new(db, self.files.path(), options), self.files.path());
        let mut reader = Reader {
            workspaces: self.archive.workspaces(),
            archive: &mut self.archive,
            inputs,
            files,
            options,
            loader,
            names: HashMap::new(),
            added: BTreeSet::new(),
            read: BTreeSet::new(),
        };
        for workspace in reader.workspaces.clone() {
            for (line, user) in reader.read_lists::<User>(&workspace, &USER_LISTS)? {
                reader.add_user(line, user)?;
            }
        }
        reader.learn_names_of_guests();
        let (groups, directs) = (reader.read_channels(&GROUP_LISTS)?, reader.read_channels(&[DIRECT_LIST])?);
        let name_of = |Listed { channel, .. }: &Listed| Some((channel.id.clone(), channel.name.clone()?));
        reader.names.extend(groups.iter().filter_map(name_of));
        groups.iter().try_for_each(|group| reader.add_group(group.line, &group.channel))?;
        let all = groups.iter().map(|group| (group, false)).chain(directs.iter().map(|direct| (direct, true)));
        for (listed, is_direct) in all {
            progress.add(reader.add_history(listed, is_direct)?);
        }
        reader.report_unread_days()?;
        Ok(reader.loader.finish(0, 0)?)
    }
}

/// A channel, which several workspaces may share.
struct Listed {
    /// The position of its first mention.
    line: u64,
    channel: Channel,
    /// The entries with its messages.
    days: Vec<usize>,
}

struct Reader<'a> {
    archive: &'a mut Archive,
    workspaces: Vec<String>,
    inputs: &'a Inputs,
    files: &'a Path,
    options: Options<'a>,
    loader: Loader<'a>,
    /// The names of the users and channels so far, by their ids.
    names: HashMap<String, String>,
    /// The ids of the users who have a row.
    added: BTreeSet<String>,
    /// The entries that have been read.
    read: BTreeSet<usize>,
}

impl Reader<'_> {
    /// Returns the channels in these lists of all workspaces, each once, with the members and days of all its mentions.
    fn read_channels(&mut self, lists: &[&str]) -> anyhow::Result<Vec<Listed>> {
        let (mut all, mut places) = (Vec::<Listed>::new(), HashMap::new());
        for workspace in self.workspaces.clone() {
            for (line, channel) in self.read_lists::<Channel>(&workspace, lists)? {
                let days = self.days_of(&workspace, &channel);
                let place = *places.entry(channel.id.clone()).or_insert(all.len());
                let Some(known) = all.get_mut(place) else {
                    all.push(Listed { line, channel, days });
                    continue;
                };
                let members = BTreeSet::from_iter(known.channel.members.clone());
                known.channel.members.extend(channel.members.into_iter().filter(|user| !members.contains(user)));
                known.days.extend(days);
            }
        }
        Ok(all)
    }

    /// Returns the entries in a channel's folder that hold messages.
    fn days_of(&self, workspace: &str, channel: &Channel) -> Vec<usize> {
        let folders = channel.name.iter().chain([&channel.id]).map(|name| format!("{workspace}{}/", name.nfc()));
        let days = |folder: String| {
            let entries = self.archive.under(&folder).into_iter();
            Vec::from_iter(
                entries.filter(|(path, _)| folder_of_day(path) == Some(folder.as_str())).map(|(_, number)| number),
            )
        };
        folders.map(days).find(|days| !days.is_empty()).unwrap_or_default()
    }

    /// Returns the items of those of a workspace's lists that exist, each with its position.
    fn read_lists<T: DeserializeOwned>(&mut self, workspace: &str, names: &[&str]) -> anyhow::Result<Vec<(u64, T)>> {
        let number = |name: &&str| self.archive.entries.get(&format!("{workspace}{name}")).copied();
        let numbers = Vec::from_iter(names.iter().filter_map(number));
        let lists = numbers.into_iter().map(|number| self.read_list(number)).collect::<anyhow::Result<Vec<_>>>()?;
        Ok(lists.into_iter().flatten().collect())
    }

    fn read_list<T: DeserializeOwned>(&mut self, number: usize) -> anyhow::Result<Vec<(u64, T)>> {
        let (mut json, path) = (Vec::new(), || self.inputs.paths[number].display().to_string());
        self.archive.read(number, JSON_BYTES_MAX, &mut json).with_context(path)?;
        let items = format::parse_list(&json).with_context(path)?;
        self.read.insert(number);
        Ok((1..).map(|item| position(number, item)).zip(items).collect())
    }

    fn add<const N: usize>(&mut self, line: u64, fields: [(&str, Option<&str>); N]) -> anyhow::Result<()> {
        let cell = |(name, text): (&str, Option<&str>)| {
            (name.to_owned(), text.map_or(Value::Null, |text| Value::Text(text.into())))
        };
        self.loader.add_row(line, Ok(fields.map(cell).into()))
    }

    /// Adds a user, unless their id is known.
    fn add_user(&mut self, line: u64, User { id, name, deleted, profile }: User) -> anyhow::Result<()> {
        if !self.added.insert(id.clone()) {
            return Ok(());
        }
        let Profile { name: other_name, display_name, real_name } = profile;
        let name =
            [Some(name), other_name].into_iter().flatten().find(|name| !name.is_empty()).unwrap_or_else(|| id.clone());
        let is_usable =
            |text: &String| !text.trim().is_empty() && fanout::service::rules::check_profile_nickname(text).is_ok();
        let nickname = [display_name, real_name].into_iter().flatten().find(is_usable);
        let (kind, disabled) = (("type", Some("user")), ("disabled", Some(if deleted { "true" } else { "false" })));
        self.add(line, [kind, ("id", Some(&id)), ("name", Some(&name)), ("nickname", nickname.as_deref()), disabled])?;
        self.names.insert(id, name);
        Ok(())
    }

    /// Only their own messages name the users of other workspaces, and a mention can come before those.
    fn learn_names_of_guests(&mut self) {
        let days = Vec::from_iter(
            self.archive.entries.iter().filter(|(path, _)| folder_of_day(path).is_some()).map(|(_, number)| *number),
        );
        for number in days {
            for (_, item) in self.read_list::<Box<RawValue>>(number).unwrap_or_default() {
                if let Ok(Author { user, user_profile: Profile { name: Some(name), .. } }) =
                    serde_json::from_str(item.get())
                {
                    self.names.entry(user).or_insert(name);
                }
            }
            self.read.remove(&number);
        }
    }

    fn add_group(&mut self, line: u64, group: &Channel) -> anyhow::Result<()> {
        let (id, created) = (Some(group.id.as_str()), group.created_at().map(|time| time.to_string()));
        let title = group.name.as_deref().map(|name| title_of(name, self.options.config.limits.title_bytes as usize));
        let archived = ("archived", Some(if group.is_archived { "true" } else { "false" }));
        self.add(
            line,
            [
                ("type", Some("conversation")),
                ("id", id),
                ("name", title.as_deref()),
                ("created_at", created.as_deref()),
                archived,
            ],
        )?;
        self.loader.mark_as_listed(&group.id)?;
        group.members.iter().try_for_each(|user| {
            let role = (group.creator.as_ref() == Some(user)).then_some("owner");
            self.add(line, [("type", Some("member")), ("conversation", id), ("user", Some(user)), ("role", role)])
        })
    }

    /// Adds a channel's messages, and returns the number of its days.
    fn add_history(&mut self, Listed { channel, days, .. }: &Listed, is_direct: bool) -> anyhow::Result<u64> {
        for number in days {
            for (line, item) in self.read_list::<Box<RawValue>>(*number)? {
                match serde_json::from_str(item.get()) {
                    Ok(message) => self.add_message(line, channel, is_direct, message)?,
                    Err(error) => self.loader.add_row(line, Err(format!("not a Slack message: {error}")))?,
                }
            }
        }
        Ok(days.len() as u64)
    }

    fn add_message(
        &mut self,
        line: u64,
        channel: &Channel,
        is_direct: bool,
        mut message: Message,
    ) -> anyhow::Result<()> {
        let subtype = message.subtype.take().unwrap_or_default();
        if NOTICES.iter().any(|notice| subtype.starts_with(notice)) {
            return Ok(());
        }
        if subtype == "tombstone" {
            return self.add_deletion(line, channel, is_direct, message.ts.as_deref());
        }
        let sender =
            message.user.take().or(message.comment.take().and_then(|comment| comment.user)).or(message.bot_id.take());
        let may_write = |user: &String| !is_direct || channel.members.contains(user);
        if is_direct && !sender.as_ref().is_some_and(may_write) {
            self.loader.warn_once(line, "messages of apps in a 1:1 are left out");
            return Ok(());
        }
        if let Some(id) = sender.clone() {
            let (name, profile) =
                (message.username.take().unwrap_or_default(), std::mem::take(&mut message.user_profile));
            self.add_user(line, User { id, name, deleted: false, profile })?;
        }
        let peer = channel.members.iter().find(|user| Some(*user) != sender.as_ref());
        let recipient = peer.or(sender.as_ref()).filter(|_| is_direct).map(String::as_str);
        let (conversation, id) = (("conversation", Some(channel.id.as_str())), message.ts.as_deref());
        let text = self.text_with_files(line, &message, conversation.1)?;
        self.add(
            line,
            [
                conversation,
                ("id", id),
                ("sender", sender.as_deref()),
                ("recipient", recipient),
                ("sent_at", id),
                ("text", Some(&text)),
                ("thread", message.thread_ts.as_deref()),
            ],
        )?;
        for reaction in &message.reactions {
            let custom = format!(":{}:", reaction.name);
            let most = self.options.config.limits.reaction_bytes as usize;
            let shown = text::emoji(&reaction.name).unwrap_or(&custom[..custom.floor_char_boundary(most)]);
            for user in reaction.users.iter().filter(|user| may_write(user)) {
                self.add(
                    line,
                    [
                        ("type", Some("reaction")),
                        conversation,
                        ("message", id),
                        ("user", Some(user)),
                        ("reaction", Some(shown)),
                    ],
                )?;
            }
        }
        Ok(())
    }

    /// Adds what Slack leaves of a thread's deleted root. That has no author, so any member stands in.
    fn add_deletion(&mut self, line: u64, channel: &Channel, is_direct: bool, id: Option<&str>) -> anyhow::Result<()> {
        let (sender, recipient) = (channel.members.first(), channel.members.last().filter(|_| is_direct));
        self.add(
            line,
            [
                ("conversation", Some(&channel.id)),
                ("id", id),
                ("sender", sender.map(String::as_str)),
                ("recipient", recipient.map(String::as_str)),
                ("sent_at", id),
                ("deleted", Some("true")),
            ],
        )
    }

    /// Attaches the files that the export holds, and returns the text with the names of the others.
    fn text_with_files(&mut self, line: u64, message: &Message, conversation: Option<&str>) -> anyhow::Result<String> {
        let mut lines =
            Vec::from_iter(layout::paragraphs(message).iter().map(|text| text::plain_text(text, &self.names)));
        for file in message.files.iter().chain(&message.file) {
            let (name, most) = (file.name.as_deref(), self.options.config.limits.media_bytes);
            let Some(number) = self.find_upload(&file.id) else {
                self.loader
                    .warn_once(line, "the export has only links to files, so their messages get their names instead");
                lines.push(format!("[file: {}]", name.unwrap_or("not in the export")));
                continue;
            };
            let path = number.to_string();
            match self.archive.read(number, most, File::create(self.files.join(&path))?) {
                Ok(()) => self.add(
                    line,
                    [
                        ("type", Some("file")),
                        ("conversation", conversation),
                        ("message", message.ts.as_deref()),
                        ("file", Some(&path)),
                        ("file_name", name),
                    ],
                )?,
                Err(error) => {
                    self.loader.add_row(line, Err(format!("the file {:?}: {error}", name.unwrap_or(&file.id))))?;
                    lines.push(format!("[file: {}]", name.unwrap_or(&file.id)));
                }
            }
        }
        Ok(lines.join("\n"))
    }

    fn find_upload(&self, id: &str) -> Option<usize> {
        let find = |workspace: &String| self.archive.under(&format!("{workspace}{UPLOADS}/{id}/")).pop();
        self.workspaces.iter().find_map(find).map(|(_, number)| number)
    }

    /// Reports each folder of messages that no list of channels names.
    fn report_unread_days(&mut self) -> anyhow::Result<()> {
        let mut reported = BTreeSet::new();
        for (path, number) in self.archive.entries.iter().filter(|(_, number)| !self.read.contains(number)) {
            let Some(folder) = folder_of_day(path).filter(|folder| reported.insert(*folder)) else { continue };
            let line = position(*number, 1);
            if folder.split('/').any(|name| name.starts_with(FILE_COMMENTS)) {
                self.loader.warn_once(line, "the comments on canvases and lists are left out");
            } else {
                self.loader.add_row(line, Err(format!("no list of channels names the folder {folder:?}")))?;
            }
        }
        Ok(())
    }
}

/// Returns `general/` for a path like `general/2019-03-01.json`.
fn folder_of_day(path: &str) -> Option<&str> {
    let (folder, name) = path.split_at(path.rfind('/')? + 1);
    let date = name.strip_suffix(".json")?;
    (date.len() == 10 && date.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-')).then_some(folder)
}

/// A group message is named like `mpdm-ann--ben--cat-1`.
fn title_of(name: &str, bytes_max: usize) -> String {
    let users = name.strip_prefix("mpdm-").and_then(|rest| rest.rsplit_once('-'));
    let title = users.map_or_else(|| name.to_owned(), |(users, _)| users.replace("--", ", "));
    title[..title.floor_char_boundary(bytes_max)].to_owned()
}
