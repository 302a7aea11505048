//! The files of the web client, which the program that embeds a node supplies.

use std::fmt;

/// A static file that the HTTP port serves at `/NAME`. `index.html` is also served at `/`. Files whose names
/// start with `admin/` are the admin page, which the admin listener serves if there is one.
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct WebFile {
    /// The file's name. It must be unique, and must differ from the port's other paths, such as `status`.
    pub name: &'static str,
    /// The value of the `Content-Type` header.
    pub content_type: &'static str,
    /// The file's bytes.
    pub content: &'static [u8],
}

impl WebFile {
    /// Describes a file that is compiled into the program.
    pub const fn new(name: &'static str, content_type: &'static str, content: &'static [u8]) -> WebFile {
        WebFile { name, content_type, content }
    }
}

impl fmt::Debug for WebFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} ({} bytes)", self.name, self.content.len())
    }
}

/// The default value of the configuration key `web`.
pub(super) fn is_served_by_default() -> bool {
    true
}
