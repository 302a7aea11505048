//! Removes from a picture the metadata that says where it was taken.
//!
//! Invariant: the image and its other Exif fields, such as the orientation, stay as they are. JPEG, PNG, WebP, HEIC, AVIF
//! and TIFF all embed the same few structures, so those are found by their signatures and blanked in place.

use memchr::memmem;

const PNG_SIGNATURE: &[u8] = b"\x89PNG\r\n\x1a\n";
/// The Exif tag that points to the directory of GPS fields.
const GPS_TAG: usize = 0x8825;
const ENTRY_BYTES: usize = 12;
/// These bound the work for a file that is made of signatures.
const BLOCKS_MAX: usize = 256;
const ENTRIES_MAX: usize = 512;
const VALUE_BYTES_MAX: usize = 1024;

/// Returns the picture without its location, or `None` if it has none.
pub fn without_location(picture: &[u8]) -> Option<Vec<u8>> {
    let mut copy = picture.to_vec();
    for signature in [b"II*\0", b"MM\0*"] {
        for start in memmem::find_iter(picture, signature).take(BLOCKS_MAX) {
            Exif { bytes: &mut copy[start..], is_big_endian: signature[0] == b'M' }.blank_gps();
        }
    }
    for start in memmem::find_iter(picture, "<rdf:RDF").take(BLOCKS_MAX) {
        blank_xmp(&mut copy[start..]);
    }
    for start in memmem::find_iter(picture, b"8BIM\x04\x04\0\0").take(BLOCKS_MAX) {
        blank_iptc(copy.get_mut(start + 12..).unwrap_or_default());
    }
    // A motion photo ends with a video, whose atom has a 16-bit length and a language before the coordinates.
    for start in memmem::find_iter(picture, b"\xa9xyz\0").take(BLOCKS_MAX) {
        let coordinates = copy.iter_mut().skip(start + 8).take_while(|byte| b"0123456789+-./".contains(byte));
        coordinates.filter(|byte| byte.is_ascii_digit()).for_each(|digit| *digit = b'0');
    }
    if copy.starts_with(PNG_SIGNATURE) {
        copy = rebuild_png(picture, &copy);
    }
    (copy != picture).then_some(copy)
}

/// An Exif block, and the rest of the file. Offsets count from its signature.
struct Exif<'a> {
    bytes: &'a mut [u8],
    is_big_endian: bool,
}

impl Exif<'_> {
    /// Leaves an empty GPS directory. Does nothing if the signature was a chance match.
    fn blank_gps(&mut self) -> Option<()> {
        let is_pointer =
            |entry: &usize| self.number(*entry, 2) == Some(GPS_TAG) && self.number(entry + 4, 4) == Some(1);
        let pointer = self.entries(self.number(4, 4)?)?.find(is_pointer)?;
        let directory = self.number(pointer + 8, 4)?;
        for entry in self.entries(directory)? {
            let size = match self.number(entry + 2, 2)? {
                3 | 8 => 2,
                4 | 9 | 11 => 4,
                5 | 10 | 12 => 8,
                _ => 1,
            };
            // A value of up to four bytes is in its entry.
            match self.number(entry + 4, 4)?.saturating_mul(size) {
                ..=4 => {}
                length => self.zero(self.number(entry + 8, 4)?, length.min(VALUE_BYTES_MAX)),
            }
            self.zero(entry, ENTRY_BYTES);
        }
        self.zero(directory, 2);
        Some(())
    }

    /// The offsets of a directory's entries.
    fn entries(&self, directory: usize) -> Option<impl Iterator<Item = usize> + use<>> {
        let count = self.number(directory, 2)?.min(ENTRIES_MAX);
        Some((0..count).map(move |index| directory + 2 + index * ENTRY_BYTES))
    }

    fn number(&self, at: usize, length: usize) -> Option<usize> {
        let (bytes, shift_in) =
            (self.bytes.get(at..)?.get(..length)?.iter(), |sum, byte: &u8| sum << 8 | *byte as usize);
        Some(if self.is_big_endian { bytes.fold(0, shift_in) } else { bytes.rfold(0, shift_in) })
    }

    fn zero(&mut self, at: usize, length: usize) {
        self.bytes.iter_mut().skip(at).take(length).for_each(|byte| *byte = 0);
    }
}

/// Overwrites XMP data with spaces if it names a place. The byte 0xFF begins a JPEG's next segment.
fn blank_xmp(rest: &mut [u8]) {
    const END: &[u8] = b"</rdf:RDF>";
    let segment = &rest[..memchr::memchr(0xff, rest).unwrap_or(rest.len())];
    let Some(end) = memmem::find(segment, END) else { return };
    if ["GPS", "Gps", "Location", "City"].iter().any(|word| memmem::find(&rest[..end], word.as_bytes()).is_some()) {
        rest[..end + END.len()].fill(b' ');
    }
}

/// Overwrites the IPTC fields that name a place. A field is the byte 0x1C, two bytes of type, a 16-bit length and a value.
fn blank_iptc(mut fields: &mut [u8]) {
    for _ in 0..ENTRIES_MAX {
        let Some(([0x1c, record, kind, high, low], rest)) = fields.split_first_chunk_mut() else { return };
        let Some((value, rest)) = rest.split_at_mut_checked(u16::from_be_bytes([*high, *low]).into()) else { return };
        if matches!((*record, *kind), (2, 26 | 27 | 90 | 92 | 95 | 100 | 101)) {
            value.fill(b' ');
        }
        fields = rest;
    }
}

/// Corrects the checksums of the chunks in which `blanked` differs from `original`, and drops the text chunks that hold
/// metadata in an encoded form.
fn rebuild_png(original: &[u8], blanked: &[u8]) -> Vec<u8> {
    let (mut png, mut at) = (PNG_SIGNATURE.to_vec(), PNG_SIGNATURE.len());
    while let Some(length) = original[at..].first_chunk().map(|length| u32::from_be_bytes(*length) as usize)
        && let Some(chunk) = blanked[at..].get(..length + 12)
    {
        let body = &chunk[4..length + 8];
        let is_text = [b"tEXt", b"zTXt", b"iTXt"].iter().any(|kind| body.starts_with(*kind));
        let keys: [&[u8]; 3] = [b"Raw profile", b"XML:com.adobe.xmp\0\x01", b"exif:GPS"];
        match is_text && keys.iter().any(|key| body[4..].starts_with(key)) {
            true => {}
            false if original[at..].starts_with(chunk) => png.extend(chunk),
            false => png.extend([&chunk[..length + 8], &crc32fast::hash(body).to_be_bytes()].concat()),
        }
        at += chunk.len();
    }
    png.extend(&blanked[at..]);
    png
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An orientation, and a latitude of three rationals whose bytes are all `Z`.
    fn exif(is_big_endian: bool) -> Vec<u8> {
        let fields =
            [(42, 2), (8, 4), (2, 2), (0x112, 2), (3, 2), (1, 4), (6, 2), (0, 2), (GPS_TAG, 2), (4, 2), (1, 4)];
        let gps = [(38, 4), (0, 4), (1, 2), (2, 2), (5, 2), (3, 4), (56, 4), (0, 4)];
        let mut block = if is_big_endian { b"MM".to_vec() } else { b"II".to_vec() };
        for (number, length) in fields.into_iter().chain(gps) {
            let bytes = number.to_le_bytes().into_iter().take(length);
            if is_big_endian { block.extend(bytes.rev()) } else { block.extend(bytes) }
        }
        [block, vec![b'Z'; 24]].concat()
    }

    fn chunk(kind: &str, data: &[u8]) -> Vec<u8> {
        let body = [kind.as_bytes(), data].concat();
        [&(data.len() as u32).to_be_bytes()[..], &body, &crc32fast::hash(&body).to_be_bytes()].concat()
    }

    #[test]
    fn only_the_gps_fields_are_blanked_in_either_byte_order() {
        for block in [exif(true), exif(false)] {
            let photo = |block: &[u8]| [b"\xff\xd8\xff\xe1..Exif\0\0", block, b"\xff\xdapixels"].concat();
            let clean = photo(&[&block[..38], &[0; 42]].concat());
            assert_eq!(without_location(&photo(&block)).as_ref(), Some(&clean));
            assert_eq!(without_location(&clean), None);
        }
    }

    #[test]
    fn xmp_and_a_videos_coordinates_are_blanked() {
        let photo = b"<x><rdf:RDF exif:GPSLatitude='48'></rdf:RDF></x>\xff\xa9xyz\0\x0b..+48.8+2.29/";
        let clean = [&b"<x>"[..], &[b' '; 41], b"</x>\xff\xa9xyz\0\x0b..+00.0+0.00/"].concat();
        assert_eq!(without_location(photo), Some(clean));
        assert_eq!(without_location(b"<rdf:RDF hdrgm:Version='1'></rdf:RDF>"), None);
    }

    #[test]
    fn only_the_iptc_fields_of_a_place_are_blanked() {
        let photo = |city: &[u8]| [b"8BIM\x04\x04\0\0....\x1c\x02\x50\0\x02me\x1c\x02\x5a\0\x04", city].concat();
        assert_eq!(without_location(&photo(b"Rome")), Some(photo(b"    ")));
    }

    #[test]
    fn a_png_stays_valid_and_loses_encoded_metadata() {
        let (block, pixels) = (exif(true), chunk("IDAT", b"pixels"));
        let png =
            [PNG_SIGNATURE, &chunk("eXIf", &block), &chunk("zTXt", b"Raw profile type exif\0\0x"), &pixels].concat();
        let clean = [PNG_SIGNATURE, &chunk("eXIf", &[&block[..38], &[0; 42]].concat()), &pixels].concat();
        assert_eq!(without_location(&png), Some(clean));
    }

    #[test]
    fn a_cut_or_damaged_file_never_grows() {
        let png = [PNG_SIGNATURE, &chunk("eXIf", &exif(false))].concat();
        for at in 0..png.len() {
            for file in [png[..at].to_vec(), [&png[..at], &[0xff], &png[at + 1..]].concat()] {
                assert!(without_location(&file).is_none_or(|clean| clean.len() <= file.len()));
            }
        }
    }
}
