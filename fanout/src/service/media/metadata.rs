//! Validation of an upload's size, type and file name.
//!
//! Invariants:
//!
//! - A MIME type is printable ASCII and names a single type, so it is safe as an HTTP header's value.
//! - A file name is a single path component on one line, and cannot change the direction of the text around it.

use ring::digest::{SHA256, digest};
use sequencer::MediaAbout;
use skein_model::FIXED_LIMITS;

use crate::{Code, RequestError};

/// Maximum length of a MIME type with its parameters.
const MIME_BYTES_MAX: usize = FIXED_LIMITS.media_type_bytes;
/// Maximum number of characters in a file name. NTFS and APFS allow 255 characters, whereas ext4 counts bytes.
/// The published limit allows four bytes for each.
const NAME_CHARS_MAX: usize = FIXED_LIMITS.media_name_bytes / 4;
/// The MIME type used when an upload declares none. Browsers report no type for an unknown file extension.
const UNKNOWN_TYPE: &str = "application/octet-stream";

/// Checks an upload's metadata against the allowed `types` and the size limit, and normalizes its type.
pub fn validate(about: MediaAbout, types: &[String], bytes_max: u64) -> Result<MediaAbout, RequestError> {
    check_size(about.size, bytes_max)?;
    // An omitted size arrives as 0, so accept 0 only if the hash is that of an empty file.
    if about.size == 0 && digest(&SHA256, b"").as_ref() != about.hash {
        return Err(bad_field("size: is 0 or missing, but sha256 is not the hash of an empty file".into()));
    }
    let mime = normalize_type(&about.mime).ok_or_else(|| {
        bad_field(format!("type: not a media type such as image/png, of at most {MIME_BYTES_MAX} bytes"))
    })?;
    if !is_type_allowed(types, &mime) {
        return Err(bad_field(format!("type: {mime} is not accepted; this server accepts {}", types.join(", "))));
    }
    check_name(&about.name).map_err(|why| bad_field(format!("name: {why}")))?;
    Ok(MediaAbout { mime, ..about })
}

/// Whether a validated upload has a name or a type.
pub fn is_described(about: &MediaAbout) -> bool {
    !about.name.is_empty() || about.mime != UNKNOWN_TYPE
}

/// Like [`validate`], for an encrypted file. The limit applies to its size before the encryption.
pub fn validate_encrypted(about: MediaAbout, types: &[String], bytes_max: u64) -> Result<MediaAbout, RequestError> {
    check_size(skein_key_formats::file::plaintext_bytes(about.size), bytes_max)?;
    let about = validate(about, types, u64::MAX)?;
    if is_described(&about) {
        let why = "the conversation is encrypted: upload the encrypted file, without a name or a type";
        return Err(RequestError::new(Code::NotAllowed, why));
    }
    Ok(about)
}

fn check_size(bytes: u64, bytes_max: u64) -> Result<(), RequestError> {
    let too_large = || format!("the file is too large: {bytes} bytes, and the limit is {bytes_max}");
    (bytes <= bytes_max).then_some(()).ok_or_else(|| RequestError::new(Code::TooLong, too_large()))
}

/// Validates a MIME type and lowercases its type and subtype. Parameters stay as given, because their values can be
/// case-sensitive.
///
/// The `mime` crate is too strict to use here. Browsers label recordings `video/webm;codecs=vp8,opus`, although a value
/// with a comma should be quoted.
fn normalize_type(given: &str) -> Option<String> {
    let given = given.trim_matches(' ');
    if given.is_empty() {
        return Some(UNKNOWN_TYPE.into());
    }
    let (essence, parameters) = given.split_at(given.find(';').unwrap_or(given.len()));
    let (kind, subtype) = essence.trim_end_matches(' ').split_once('/')?;
    let is_valid = given.len() <= MIME_BYTES_MAX
        && is_mime_restricted_name(kind)
        && is_mime_restricted_name(subtype)
        && are_valid_mime_parameters(parameters);
    is_valid.then(|| format!("{}/{}{parameters}", kind.to_ascii_lowercase(), subtype.to_ascii_lowercase()))
}

/// Whether this is a `restricted-name` of RFC 6838.
fn is_mime_restricted_name(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&byte))
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
}

/// Whether `rest` is a sequence of MIME parameters of the form `;name=value`.
fn are_valid_mime_parameters(mut rest: &str) -> bool {
    while let Some(parameter) = rest.strip_prefix(';').map(str::trim_ascii_start) {
        if !rest.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
            return false;
        }
        match skip_parameter(parameter) {
            Some(after) => rest = after.trim_ascii_start(),
            None => return false,
        }
    }
    rest.is_empty()
}

/// Returns the text after the MIME parameter at the start of `text`. RFC 9110 allows a parameter to be empty.
fn skip_parameter(text: &str) -> Option<&str> {
    if text.is_empty() || text.starts_with(';') {
        return Some(text);
    }
    let (_, value) = text.split_once('=').filter(|(name, _)| is_mime_restricted_name(name))?;
    if let Some(quoted) = value.strip_prefix('"') {
        return quoted.split_once('"').filter(|(inside, _)| !inside.contains('\\')).map(|(_, after)| after);
    }
    // If an unquoted value contained a slash, browsers would read the text after a comma as a second MIME type, and
    // prefer it to the first.
    let (bare, after) = value.split_at(value.find(';').unwrap_or(value.len()));
    (!bare.is_empty() && !bare.contains(['"', '/', '\\'])).then_some(after)
}

/// Whether a normalized type is among `types`, whatever its parameters. An empty list allows all.
fn is_type_allowed(types: &[String], mime: &str) -> bool {
    let essence = mime.split(';').next().unwrap_or_default();
    let matches = |allowed: String| match allowed.strip_suffix('*') {
        Some(prefix) => prefix == "*/" || essence.starts_with(prefix),
        None => allowed == essence,
    };
    types.is_empty() || types.iter().map(|allowed| allowed.to_ascii_lowercase()).any(matches)
}

/// Checks that clients can create a file with this name. It may be empty, and the downloader then chooses one.
///
/// Direction marks, joiners and other invisible characters are allowed: many scripts need them, and operating systems
/// put them into the names of screenshots and recordings.
fn check_name(name: &str) -> Result<(), String> {
    match () {
        () if name.chars().count() > NAME_CHARS_MAX => Err(format!("must have at most {NAME_CHARS_MAX} characters")),
        () if name.contains(['/', '\\']) || name == "." || name == ".." => {
            Err("must be a file name, not a path".into())
        }
        () if name.chars().any(is_control) => Err("must not contain control characters or line breaks".into()),
        () if !has_safe_bidi_controls(name) => {
            Err("must not override the text direction, or contain an unclosed Unicode direction control".into())
        }
        () => Ok(()),
    }
}

/// Whether `c` is a control character, a line separator, a deprecated format character or an annotation delimiter.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{206a}'..='\u{206f}' | '\u{fff9}'..='\u{fffb}')
}

/// Whether every Unicode bidirectional embedding and isolate in the name is closed, and there is no direction override.
/// An override could display `gpj.exe` as `exe.jpg`.
fn has_safe_bidi_controls(name: &str) -> bool {
    const POP_FORMATTING: char = '\u{202c}';
    const POP_DIRECTIONAL_ISOLATE: char = '\u{2069}';
    let mut awaited = Vec::new();
    for c in name.chars() {
        match c {
            '\u{202d}' | '\u{202e}' => return false,
            '\u{202a}' | '\u{202b}' => awaited.push(POP_FORMATTING),
            '\u{2066}'..='\u{2068}' => awaited.push(POP_DIRECTIONAL_ISOLATE),
            _ if awaited.last() == Some(&c) => awaited.truncate(awaited.len() - 1),
            _ => {}
        }
    }
    awaited.is_empty()
}

fn bad_field(why: String) -> RequestError {
    RequestError::new(Code::BadField, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_normalized_mime_type_keeps_its_parameters() {
        for given in [
            "image/png",
            "application/vnd.oasis.opendocument.text",
            "image/svg+xml",
            "audio/webm;codecs=opus",
            "video/webm;codecs=vp8,opus",
            "text/html; charset=utf-8",
            "text/plain;charset=UTF-8; format=flowed;",
            "video/mp4; codecs=\"avc1.42E01E, mp4a.40.2\"; note=\"a;b/c\"",
        ] {
            assert_eq!(normalize_type(given).as_deref(), Some(given));
        }
        assert_eq!(normalize_type(" Video/MP4 ; codecs=avc1.42E01E ").unwrap(), "video/mp4; codecs=avc1.42E01E");
        assert_eq!(normalize_type("").unwrap(), "application/octet-stream");
    }

    #[test]
    fn a_malformed_type_is_refused() {
        let long = format!("a/b;c={}", "d".repeat(250));
        let essences = ["image", "image/", "/png", "a/b/c", "text/x\r\ny", "image/*", ";a=b"];
        let parameters = ["a/b;c", "a/b;c=", "a/b;c=\"d", "a/b;c=\"d\"e", "a/b;\r\nc=d", "a/b;c=\u{e9}", &long];
        let disguised = ["image/png;a=b,text/html", "image/png,text/html", "image/png;a=\"\\\";b=\",text/html;\""];
        for given in essences.into_iter().chain(parameters).chain(disguised) {
            assert_eq!(normalize_type(given), None, "{given:?}");
        }
    }

    #[test]
    fn media_types_are_allowed_exactly_or_by_wildcard() {
        let types = ["image/*".to_string(), "Application/PDF".to_string()];
        for mime in ["image/png", "application/pdf", "application/pdf; version=1.7"] {
            assert!(is_type_allowed(&types, mime), "{mime}");
        }
        assert!(is_type_allowed(&[], "text/html") && is_type_allowed(&["*/*".into()], "text/html"));
        assert!(!is_type_allowed(&types, "imagefoo/png") && !is_type_allowed(&types, "application/pdfx"));
    }

    #[test]
    fn names_that_operating_systems_produce_are_accepted() {
        for name in [
            "",
            "a duck.png",
            "ente.\u{fc}.jpg",
            "\u{200f}\u{5de}\u{5e1}\u{5de}\u{5da}.pdf",
            "\u{200e}\u{2068}\u{635}\u{648}\u{631}\u{629}\u{2069}.png",
            "\u{202a}+1 555 0100\u{202c}.vcf",
            "Screenshot at 9.41.00\u{202f}AM.png",
            "Auf\u{200c}lage\u{ad}n.txt",
            &"\u{62a5}".repeat(255),
            &"\u{20bb7}".repeat(255),
        ] {
            assert_eq!(check_name(name), Ok(()), "{name:?}");
        }
    }

    #[test]
    fn a_dangerous_name_is_refused_with_the_cause() {
        for (names, cause) in [
            (&["../duck", "a/b", "a\\b", ".", ".."][..], "not a path"),
            (&["a\nb", "a\0b", "a\u{85}b", "a\u{2028}b"], "control characters"),
            (&["duck\u{202e}gpj.exe", "a\u{202e}b\u{202c}", "a\u{2067}b", "a\u{202b}b\u{2069}"], "direction"),
            (&["x".repeat(256).as_str()], "255 characters"),
        ] {
            for name in names {
                assert!(check_name(name).is_err_and(|why| why.contains(cause)), "{name:?}");
            }
        }
    }

    #[test]
    fn only_an_empty_file_has_size_0() {
        let hash = digest(&SHA256, b"").as_ref().try_into().unwrap();
        assert!(validate(MediaAbout { hash, ..MediaAbout::default() }, &[], 1).is_ok());
        assert_eq!(validate(MediaAbout::default(), &[], 1).unwrap_err().code, Code::BadField);
    }
}
