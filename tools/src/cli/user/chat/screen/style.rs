//! The text styles. They use only the terminal's own palette and background, so they suit light and dark themes.
//!
//! Invariant: no state is indicated by color alone.

use logstore::id::UserId;
use ratatui_core::style::{Color, Modifier, Style};

/// The dimmed style, for times, previews, hints and borders.
pub const MUTED: Style = Style::new().add_modifier(Modifier::DIM);
/// The bold style, for titles and for conversations with unread messages.
pub const STRONG: Style = Style::new().add_modifier(Modifier::BOLD);
/// The text style of the selection, the prompt and unread counts.
pub const ACCENT: Style = STRONG.fg(Color::Cyan);
/// The style for mentions of the user, and for the offline status.
pub const ATTENTION: Style = Style::new().fg(Color::Yellow);
/// The online state.
pub const SUCCESS: Style = Style::new().fg(Color::Green);
/// Errors.
pub const ERROR: Style = Style::new().fg(Color::Red);

/// The mark to the left of a selected row.
pub const SELECTION_MARK: &str = "▌";

/// Returns the style of another user's name, which is the same in every conversation.
pub fn for_sender(user: UserId) -> Style {
    const COLORS: [Color; 5] = [Color::Green, Color::Yellow, Color::LightBlue, Color::Magenta, Color::LightRed];
    let hash = xxhash_rust::xxh3::xxh3_64(&user.0.to_le_bytes());
    STRONG.fg(COLORS[(hash % COLORS.len() as u64) as usize])
}
