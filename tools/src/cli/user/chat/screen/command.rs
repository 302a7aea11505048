//! The syntax of the editor's text: commands and mentions. Also the help page, which lists the keys and commands.

/// The sections of the help page. Each row has a key or command, and its effect.
const HELP: &[(&str, &[(&str, &str)])] = &[
    (
        "Conversations",
        &[
            ("Tab, Shift-Tab", "Next or previous conversation"),
            ("Ctrl-T", "Go to a conversation by name, or start one"),
            ("Ctrl-F", "Search the stored messages"),
            ("PgUp, PgDn", "Scroll the history; Esc returns to its end"),
            ("Ctrl-C", "Exit"),
        ],
    ),
    (
        "Messages",
        &[
            ("Enter", "Send; @NAME mentions a user"),
            ("Alt-Enter", "Start a new line"),
            ("Ctrl-S", "Select a message; Up and Down move"),
            ("r, e, +, d", "Reply to, edit, react to or recall it"),
            ("t", "Reply in its thread"),
        ],
    ),
    (
        "Commands",
        &[
            ("/open NAME", "Chat with a user"),
            ("/group NAME", "Create a group"),
            ("/invite NAME...", "Add users to this group"),
            ("/members", "List this group's members"),
            ("/leave", "Leave this group"),
            ("/pin", "Pin or unpin this conversation"),
            ("/mute", "Mute or unmute this conversation"),
            ("/search [WORDS]", "Search the stored messages"),
            ("/unsend", "Move the last unsent message to the editor"),
            ("/retry", "Send the refused messages again"),
            ("/discard", "Delete the refused messages"),
            ("/help", "Show this page"),
            ("/quit", "Exit"),
            ("//TEXT", "Send a message that starts with /"),
        ],
    ),
    (
        "Editing",
        &[
            ("Up, Down", "Recall what you have sent"),
            ("Ctrl-A, Ctrl-E", "Go to the start or end of the line"),
            ("Alt-B, Alt-F", "Go back or forward one word"),
            ("Ctrl-W, Alt-D", "Cut the previous or next word"),
            ("Ctrl-U, Ctrl-K", "Cut to the start or end of the line"),
            ("Ctrl-Y", "Insert what was cut"),
        ],
    ),
];

/// How a line that the user submitted in the chat screen is interpreted.
#[derive(Debug, PartialEq, Eq)]
pub enum Input {
    Message(String),
    Command(Command),
}

/// A command typed in the chat screen, with its argument.
#[derive(Debug, PartialEq, Eq)]
pub enum Command {
    Help,
    Quit,
    Search(String),
    Open(String),
    CreateGroup(String),
    InConversation(ConversationCommand),
}

/// A command that applies to the open conversation.
#[derive(Debug, PartialEq, Eq)]
pub enum ConversationCommand {
    Invite(Vec<String>),
    Members,
    Leave,
    Pin,
    Mute,
    Unsend,
    Retry,
    Discard,
}

/// Parses submitted text. The error is a message for the user.
pub fn parse(text: &str) -> Result<Input, String> {
    let Some(after_slash) = text.strip_prefix('/') else { return Ok(Input::Message(text.into())) };
    if after_slash.starts_with('/') {
        return Ok(Input::Message(after_slash.into()));
    }
    let (name, argument) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    let argument = argument.trim();
    let strip_at = |name: &str| name.strip_prefix('@').unwrap_or(name).to_owned();
    Ok(Input::Command(match (name, !argument.is_empty()) {
        ("/help", false) => Command::Help,
        ("/quit", false) => Command::Quit,
        ("/search", _) => Command::Search(argument.into()),
        ("/open", true) => Command::Open(strip_at(argument)),
        ("/group", true) => Command::CreateGroup(argument.into()),
        ("/invite", true) => {
            Command::InConversation(ConversationCommand::Invite(argument.split_whitespace().map(strip_at).collect()))
        }
        ("/members", false) => Command::InConversation(ConversationCommand::Members),
        ("/leave", false) => Command::InConversation(ConversationCommand::Leave),
        ("/pin", false) => Command::InConversation(ConversationCommand::Pin),
        ("/mute", false) => Command::InConversation(ConversationCommand::Mute),
        ("/unsend", false) => Command::InConversation(ConversationCommand::Unsend),
        ("/retry", false) => Command::InConversation(ConversationCommand::Retry),
        ("/discard", false) => Command::InConversation(ConversationCommand::Discard),
        _ => return Err(explain_misuse(name)),
    }))
}

/// Returns the names that `text` mentions as `@NAME`. The `@` of an email address does not start a mention.
pub fn mentioned_names(text: &str) -> Vec<&str> {
    let is_in_name = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.');
    let starts = text.match_indices('@').map(|(at, _)| at);
    let starts = starts.filter(|&at| !text[..at].ends_with(|c: char| c.is_ascii_alphanumeric()));
    let names = starts.filter_map(|at| text[at + 1..].split(|c| !is_in_name(c)).next());
    names.map(|name| name.trim_end_matches('.')).filter(|name| !name.is_empty()).collect()
}

/// Returns the lines of the help page.
pub fn help_lines() -> Vec<String> {
    let mut lines = Vec::new();
    for (heading, rows) in HELP {
        lines.push((*heading).to_owned());
        lines.extend(rows.iter().map(|(keys, effect)| format!("  {keys:<17}{effect}")));
        lines.push(String::new());
    }
    lines.pop();
    lines
}

fn explain_misuse(name: &str) -> String {
    let mut usages = HELP.iter().flat_map(|(_, rows)| rows.iter()).map(|(usage, _)| *usage);
    match usages.find(|usage| usage.split(' ').next() == Some(name)) {
        Some(usage) => format!("usage: {usage}"),
        None => format!("unknown command {name}; /help lists the commands, and // starts a message with /"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slash_starts_a_command_unless_it_is_doubled() {
        assert_eq!(parse("a /quit"), Ok(Input::Message("a /quit".into())));
        assert_eq!(parse("//quit"), Ok(Input::Message("/quit".into())));
        assert_eq!(parse("/quit "), Ok(Input::Command(Command::Quit)));
        assert_eq!(parse("/group\u{3000}周末 hike"), Ok(Input::Command(Command::CreateGroup("周末 hike".into()))));
        assert_eq!(parse("/open"), Err("usage: /open NAME".into()));
        assert!(parse("/usr/bin").unwrap_err().starts_with("unknown command /usr/bin;"));
    }

    #[test]
    fn every_command_on_the_help_page_is_accepted() {
        let lines = help_lines();
        let usages: Vec<_> =
            lines.iter().filter(|line| line.starts_with("  /")).map(|line| line[..19].trim()).collect();
        assert!(usages.len() > 10);
        for usage in usages {
            assert!(parse(usage).is_ok(), "{usage}");
        }
    }

    #[test]
    fn a_mention_ends_at_punctuation_and_is_not_an_email_address() {
        assert_eq!(mentioned_names("@bob, 你好@小明。 ask @a.b. or me@example.org @"), ["bob", "小明", "a.b"]);
    }
}
