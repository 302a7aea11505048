//! Reads the files to upload. A photo or a video loses the metadata that says where it was taken.
//!
//! Invariant: both are recognized by their content. Any other file is left as it is, even if it embeds one of them,
//! because a change would damage it.

use std::fs::File;
use std::io::{self, Cursor, Read, Seek};
use std::path::PathBuf;

use tokio::io::{AsyncRead, AsyncSeek};
use tokio_util::either::Either;

use super::video::{Blanked, FileBox, find_metadata, may_be_video};
use crate::location::without_location;

/// A picture, or a video from a pipe, is held in memory while its location is removed.
const MEMORY_BYTES_MAX: u64 = 256 << 20;
/// The number of bytes by which a picture or a video is recognized.
const SIGNATURE_BYTES: u64 = 12;
/// The major brands of HEIF and AVIF pictures, and of Canon's raw photos.
const BRANDS: [&[u8]; 10] = [b"heic", b"heix", b"heim", b"heis", b"hevc", b"mif1", b"msf1", b"avif", b"avis", b"crx "];

/// Opens a file for [`sha256_of`](super::sha256_of) and [`Transfers::upload`](super::Transfers::upload). If it is a
/// photo or a video, its content lacks the place where it was taken, unless `keep_location` is set.
pub async fn open_for_upload(
    path: PathBuf,
    keep_location: bool,
) -> io::Result<impl AsyncRead + AsyncSeek + Send + Unpin + 'static> {
    let open = move || -> io::Result<Either<Cursor<Vec<u8>>, Blanked<tokio::fs::File>>> {
        let mut file = File::open(path)?;
        let start = read_start(&mut file, keep_location)?;
        if is_picture(&start) {
            return Ok(Either::Left(Cursor::new(start)));
        }
        let metadata = video_metadata(&mut file, &start)?;
        file.rewind()?;
        Ok(Either::Right(Blanked::new(file.into(), metadata)))
    };
    tokio::task::spawn_blocking(open).await.map_err(io::Error::other)?
}

/// Like [`open_for_upload`], for reading a file once, which blocks. The file may be a pipe.
#[cfg(feature = "sqlite")]
pub(crate) fn open_for_copy(mut file: File, keep_location: bool) -> io::Result<impl Read> {
    let mut start = read_start(&mut file, keep_location)?;
    let metadata = if file.metadata()?.is_file() {
        let position = file.stream_position()?;
        let metadata = video_metadata(&mut file, &start)?;
        file.seek(io::SeekFrom::Start(position))?;
        metadata
    } else {
        if may_be_video(&start) {
            read_rest(&mut file, &mut start)?;
        }
        video_metadata(&mut Cursor::new(&start), &start)?
    };
    Ok(Blanked::new(Cursor::new(start).chain(file), metadata))
}

/// Lists the boxes to overwrite in a file that begins with `start`.
fn video_metadata(file: &mut (impl Read + Seek), start: &[u8]) -> io::Result<Vec<FileBox>> {
    if may_be_video(start) && !is_picture(start) { find_metadata(file) } else { Ok(Vec::new()) }
}

/// Returns the bytes to upload before the rest of `file`: all of a picture without its location, or the first few of any
/// other file. With `keep_location`, reads nothing.
fn read_start(file: &mut impl Read, keep_location: bool) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(if keep_location { 0 } else { SIGNATURE_BYTES }).read_to_end(&mut bytes)?;
    if !is_picture(&bytes) {
        return Ok(bytes);
    }
    read_rest(file, &mut bytes)?;
    Ok(without_location(&bytes).unwrap_or(bytes))
}

fn read_rest(file: &mut impl Read, bytes: &mut Vec<u8>) -> io::Result<()> {
    file.take(MEMORY_BYTES_MAX).read_to_end(bytes)?;
    if bytes.len() as u64 > MEMORY_BYTES_MAX {
        let why =
            format!("the location cannot be removed from this file, which has more than {MEMORY_BYTES_MAX} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(())
}

/// Whether a file begins like a JPEG, PNG, TIFF, GIF, JPEG XL, WebP, HEIF or AVIF. Most raw photos are TIFF files.
fn is_picture(start: &[u8]) -> bool {
    let signatures: [&[u8]; 6] = [b"\xff\xd8\xff", b"\x89PNG", b"II*\0", b"MM\0*", b"GIF8", b"\0\0\0\x0cJXL "];
    let has = |at: usize, expected: &[u8]| start.get(at..).is_some_and(|rest| rest.starts_with(expected));
    signatures.iter().any(|signature| has(0, signature))
        || (has(0, b"RIFF") && has(8, b"WEBP"))
        || (has(4, b"ftyp") && BRANDS.iter().any(|brand| has(8, brand)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_picture_loses_its_location_and_only_unless_it_is_kept() {
        let xmp = b"<rdf:RDF exif:GPSLatitude='48'></rdf:RDF>";
        let cases: [(&[u8], bool, bool); 5] = [
            (b"\xff\xd8\xff", false, false),
            (b"\0\0\0\x18ftypheic", false, false),
            (b"\xff\xd8\xff", true, true),
            (b"PK\x03\x04\xff\xd8\xff", false, true),
            (b"", false, true),
        ];
        for (signature, keep_location, is_kept) in cases {
            let original = [signature, xmp].concat();
            let mut rest = &original[..];
            let start = read_start(&mut rest, keep_location).unwrap();
            let expected = if is_kept { original.clone() } else { [signature, &[b' '; 41]].concat() };
            assert_eq!([&start[..], rest].concat(), expected);
        }
    }

    #[tokio::test]
    async fn a_video_loses_its_location_and_keeps_its_pictures() {
        let path = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tools/web/tests/samples/located.mov"));
        let (original, pictures) = (std::fs::read(&path).unwrap(), 4722..5930);
        for keep_location in [false, true] {
            let (mut file, mut sent) = (open_for_upload(path.clone(), keep_location).await.unwrap(), Vec::new());
            tokio::io::AsyncReadExt::read_to_end(&mut file, &mut sent).await.unwrap();
            assert_eq!(memchr::memmem::find(&sent, b"12.3456").is_some(), keep_location);
            assert_eq!((sent.len(), &sent[pictures.clone()]), (original.len(), &original[pictures.clone()]));
            #[cfg(feature = "sqlite")]
            {
                let mut copied = Vec::new();
                open_for_copy(File::open(&path).unwrap(), keep_location).unwrap().read_to_end(&mut copied).unwrap();
                assert_eq!(copied, sent);
            }
        }
    }
}
