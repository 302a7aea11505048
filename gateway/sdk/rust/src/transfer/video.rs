//! Overwrites the metadata of MP4 and QuickTime videos, which are trees of boxes (ISO/IEC 14496-12). `boxes.ts` of the
//! TypeScript SDK does the same.
//!
//! ```text
//!   size: u32 | type: 4 characters | size: u64, if the first is 1 | content
//! ```
//!
//! Invariant: no byte moves, so the offsets of the pictures and the sound stay right, and the file is never held in
//! memory.

use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncSeek, ReadBuf};

/// Each box costs a read. A video in fragments has a few for each second.
const BOXES_MAX: usize = 50_000;
/// These boxes hold no metadata. Cameras put their own beside them, such as a whole second video.
const FILE_BOXES: [&[u8; 4]; 7] = [b"ftyp", b"styp", b"mdat", b"moof", b"mfra", b"sidx", b"ssix"];
/// Tags and XMP; a dashboard camera's index of positions; and unused space, in which editors leave old tags.
const METADATA_BOXES: [&[u8; 4]; 6] = [b"udta", b"meta", b"uuid", b"gps ", b"free", b"skip"];
/// The boxes that lead to a track's handler, from the outside in.
const NESTED_BOXES: [&[u8; 4]; 3] = [b"moov", b"trak", b"mdia"];

/// Whether a file begins like a video. A QuickTime file need not start with `ftyp`. Music and audio books are left out,
/// because their cover can be a video track.
pub(super) fn may_be_video(start: &[u8]) -> bool {
    match start.get(4..) {
        Some([b'f', b't', b'y', b'p', b'M', b'4', b'A' | b'B' | b'P', ..]) => false,
        Some(rest) => [b"ftyp", b"moov", b"mdat", b"wide"].iter().any(|kind| rest.starts_with(*kind)),
        None => false,
    }
}

/// Lists a video's boxes of metadata, in order. A file without a video track has none.
pub(super) fn find_metadata(file: &mut (impl Read + Seek)) -> io::Result<Vec<FileBox>> {
    let end = file.seek(SeekFrom::End(0))?;
    let mut scan = Scan { file, metadata: Vec::new(), box_count: 0, has_video: false };
    scan.walk(0..end, 0)?;
    Ok(if scan.has_video { scan.metadata } else { Vec::new() })
}

/// The type and the place of a box.
pub(super) struct FileBox {
    kind: [u8; 4],
    header_start: u64,
    content: Range<u64>,
}

struct Scan<'a, F> {
    file: &'a mut F,
    metadata: Vec<FileBox>,
    box_count: usize,
    has_video: bool,
}

impl<F: Read + Seek> Scan<'_, F> {
    /// Visits a list of boxes, up to the first that is damaged.
    fn walk(&mut self, mut list: Range<u64>, depth: usize) -> io::Result<()> {
        while let Some(found) = self.first_box(&list)? {
            list.start = found.content.end;
            let kind = &found.kind;
            let is_metadata = if depth == 0 { !FILE_BOXES.contains(&kind) } else { METADATA_BOXES.contains(&kind) };
            if NESTED_BOXES.get(depth) == Some(&kind) {
                self.walk(found.content, depth + 1)?;
            } else if is_metadata {
                self.metadata.push(found);
            } else if kind == b"hdlr" && found.content.end - found.content.start >= 12 {
                self.has_video |= self.read::<4>(found.content.start + 8)? == *b"vide";
            }
        }
        Ok(())
    }

    fn first_box(&mut self, list: &Range<u64>) -> io::Result<Option<FileBox>> {
        let (header_start, room) = (list.start, list.end - list.start);
        self.box_count += 1;
        // QuickTime may end a list of boxes with four zeros.
        if room < 8 || self.box_count > BOXES_MAX {
            return Ok(None);
        }
        let (header_bytes, size) = match u32::from_be_bytes(self.read(header_start)?) {
            0 => (8, room),
            1 if room >= 16 => (16, u64::from_be_bytes(self.read(header_start + 8)?)),
            size => (8, u64::from(size)),
        };
        if !(header_bytes..=room).contains(&size) {
            return Ok(None);
        }
        let content = header_start + header_bytes..header_start + size;
        Ok(Some(FileBox { kind: self.read(header_start + 4)?, header_start, content }))
    }

    fn read<const N: usize>(&mut self, at: u64) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.file.seek(SeekFrom::Start(at))?;
        self.file.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}

/// Reads a file with some of its boxes turned into unused space.
pub(super) struct Blanked<R> {
    file: R,
    boxes: Vec<FileBox>,
    position: u64,
    is_seeking: bool,
}

impl<R> Blanked<R> {
    /// `file` must be at its start.
    pub(super) fn new(file: R, boxes: Vec<FileBox>) -> Blanked<R> {
        Blanked { file, boxes, position: 0, is_seeking: false }
    }

    /// Overwrites the boxes' parts of the bytes that were just read, and moves past them.
    fn blank(&mut self, bytes: &mut [u8]) {
        let (start, end) = (self.position, self.position + bytes.len() as u64);
        let index_of = |offset: u64| (offset.clamp(start, end) - start) as usize;
        let first = self.boxes.partition_point(|found| found.content.end <= start);
        for found in self.boxes[first..].iter().take_while(|found| found.header_start < end) {
            bytes[index_of(found.content.start)..index_of(found.content.end)].fill(0);
            for (offset, letter) in (found.header_start + 4..).zip(*b"free") {
                bytes[index_of(offset)..index_of(offset + 1)].fill(letter);
            }
        }
        self.position = end;
    }
}

impl<R: Read> Read for Blanked<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        self.blank(&mut buffer[..count]);
        Ok(count)
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Blanked<R> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), buffer.filled().len());
        ready!(Pin::new(&mut this.file).poll_read(context, buffer))?;
        this.blank(&mut buffer.filled_mut()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<R: AsyncSeek + Unpin> AsyncSeek for Blanked<R> {
    fn start_seek(self: Pin<&mut Self>, to: SeekFrom) -> io::Result<()> {
        let this = self.get_mut();
        Pin::new(&mut this.file).start_seek(to)?;
        this.is_seeking = true;
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<u64>> {
        let this = self.get_mut();
        let outcome = ready!(Pin::new(&mut this.file).poll_complete(context));
        // Without a seek, a file reports where its last one ended.
        let has_sought = std::mem::take(&mut this.is_seeking);
        Poll::Ready(outcome.map(|position| {
            if has_sought {
                this.position = position;
            }
            this.position
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    fn boxed(kind: &str, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        [&(8 + content.len() as u32).to_be_bytes()[..], kind.as_bytes(), &content[..]].concat()
    }

    /// A file with `tags` in its track and in its movie.
    fn movie(handler: &str, tags: &[u8], trailer: &[u8]) -> Vec<u8> {
        let media = boxed("mdia", &[&boxed("hdlr", &[b"00000000", handler.as_bytes()])]);
        let index = boxed("moov", &[&boxed("trak", &[&media, tags]), tags]);
        [boxed("ftyp", &[b"isom"]), boxed("mdat", &[b"frames"]), index, trailer.to_vec()].concat()
    }

    fn open(file: &[u8]) -> Blanked<Cursor<&[u8]>> {
        Blanked::new(Cursor::new(file), find_metadata(&mut Cursor::new(file)).unwrap())
    }

    fn blanked(file: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        Read::read_to_end(&mut open(file), &mut bytes).unwrap();
        bytes
    }

    #[test]
    fn only_a_videos_metadata_is_overwritten_even_if_its_end_is_damaged() {
        let (tags, free) = (boxed("udta", &[b"12.3456"]), boxed("free", &[&[0; 7]]));
        let trailers: [(&[u8], &[u8]); 5] = [
            (&tags, &free),
            (b"\0\0\0\x01uuid\0\0\0\0\0\0\0\x13xmp", b"\0\0\0\x01free\0\0\0\0\0\0\0\x13\0\0\0"),
            (b"\0\0\0\0mdatto the end", b"\0\0\0\0mdatto the end"),
            (b"\0\0\x01\0mdatcut", b"\0\0\x01\0mdatcut"),
            (b"\0\0\0\x02tiny", b"\0\0\0\x02tiny"),
        ];
        for (before, after) in trailers {
            let video = movie("vide", &tags, before);
            assert_eq!(blanked(&video), movie("vide", &free, after));
            assert!((0..video.len()).all(|cut| blanked(&video[..cut]).len() == cut));
        }
        let song = movie("soun", &tags, b"");
        assert_eq!(blanked(&song), song);
        assert!(may_be_video(&song) && !may_be_video(b"\0\0\0\x18ftypM4B ") && !may_be_video(b"PK\x03\x04"));
    }

    #[tokio::test]
    async fn an_upload_that_resumes_anywhere_reads_the_same_bytes() {
        let video = movie("vide", &boxed("udta", &[b"12.3456"]), b"");
        let (expected, mut file) = (blanked(&video), open(&video));
        for offset in 0..video.len() {
            let mut rest = Vec::new();
            tokio::io::AsyncSeekExt::seek(&mut file, SeekFrom::Start(offset as u64)).await.unwrap();
            tokio::io::AsyncReadExt::read_to_end(&mut file, &mut rest).await.unwrap();
            assert_eq!(rest, expected[offset..]);
        }
    }
}
