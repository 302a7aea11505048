//! A connection's read buffers, which are recycled.
//!
//! Messages remain slices of their read buffer until they are in the log. A busy connection would therefore allocate a
//! new buffer for every read, and the kernel would have to zero its pages. Instead it rotates through a few buffers,
//! reusing one once nothing points into it. An idle connection has no buffer.

use std::collections::VecDeque;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

/// Minimum buffer size: enough for the occasional frames of a quiet connection.
const BUFFER_BYTES_MIN: usize = 512;
/// Maximum buffer size: twice the largest frame.
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// Maximum number of old read buffers kept while messages still reference them. This is enough for the messages that a
/// pipelining sender has in flight.
const SPARE_BUFFERS_MAX: usize = 4;

/// Bytes read from the socket but not yet decoded into frames.
pub(super) struct ReadBuffers {
    current: BytesMut,
    resting: VecDeque<BytesMut>,
    size: usize,
}

impl ReadBuffers {
    pub(super) fn new() -> ReadBuffers {
        ReadBuffers { current: BytesMut::new(), resting: VecDeque::new(), size: BUFFER_BYTES_MIN }
    }

    /// The buffer to decode frames from.
    pub(super) fn bytes(&mut self) -> &mut BytesMut {
        &mut self.current
    }

    /// Reads available bytes and returns their count. 0 means the peer has closed.
    pub(super) fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if self.size == BUFFER_BYTES_MIN && self.current.capacity() == 0 {
            return self.poll_read_without_buffer(stream, cx);
        }
        let buffer = self.buffer_with_room();
        let room = buffer.capacity() - buffer.len();
        let count = ready!(pin!(stream.read_buf(buffer)).poll(cx))?;
        if count == room {
            self.grow_after_full_read();
        }
        Poll::Ready(Ok(count))
    }

    /// Like `poll_read`, but keeps the buffer only slightly larger than the frame that is being received. `frame_bytes`
    /// is that frame's size.
    pub(super) fn poll_read_frame(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        frame_bytes: usize,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if self.current.is_empty() {
            self.current = BytesMut::new();
            let read = self.poll_read_without_buffer(stream, cx);
            self.size = BUFFER_BYTES_MIN;
            return read;
        }
        let capacity = frame_bytes.max(BUFFER_BYTES_MIN);
        if self.current.capacity() < capacity {
            let partial = std::mem::replace(&mut self.current, BytesMut::with_capacity(capacity));
            self.current.extend_from_slice(&partial);
        }
        pin!(stream.read_buf(&mut self.current)).poll(cx)
    }

    /// Like `poll_read`, when there is no buffer. Allocates one only once data has arrived.
    fn poll_read_without_buffer(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let mut bytes = [0; BUFFER_BYTES_MIN];
        let mut first = ReadBuf::new(&mut bytes);
        ready!(Pin::new(stream).poll_read(cx, &mut first))?;
        self.current = BytesMut::with_capacity(BUFFER_BYTES_MIN);
        self.current.extend_from_slice(first.filled());
        if first.remaining() == 0 {
            self.grow_after_full_read();
        }
        Poll::Ready(Ok(first.filled().len()))
    }

    /// Returns the buffer to read into. Its free space is at least a quarter of the target buffer size, `self.size`.
    pub(super) fn buffer_with_room(&mut self) -> &mut BytesMut {
        if self.current.capacity() - self.current.len() < self.size / 4 {
            self.make_room();
        }
        &mut self.current
    }

    /// Increases the buffer size after a read has filled all available room.
    fn grow_after_full_read(&mut self) {
        if self.size < BUFFER_BYTES_MAX {
            self.size = (self.size * 4).min(BUFFER_BYTES_MAX);
            // Drop the spare buffers, which are smaller than the new buffer size. Keeping them would leave no room for
            // larger spare buffers.
            self.resting.clear();
        }
    }

    /// Frees the read buffers, but keeps any buffer that holds a partly received frame.
    pub(super) fn shrink(&mut self) {
        self.resting = VecDeque::new();
        self.size = BUFFER_BYTES_MIN;
        if self.current.is_empty() {
            self.current = BytesMut::new();
        }
    }

    fn make_room(&mut self) {
        if self.current.try_reclaim(self.size / 2) {
            return;
        }
        let mut next = self.take_unreferenced_buffer(self.current.len() + self.size / 2);
        next.extend_from_slice(&self.current);
        let mut old = std::mem::replace(&mut self.current, next);
        old.clear();
        if self.resting.len() < SPARE_BUFFERS_MAX {
            self.resting.push_back(old);
        }
    }

    /// Returns a spare read buffer whose bytes no message references any more, or a new buffer if there is none.
    fn take_unreferenced_buffer(&mut self, bytes: usize) -> BytesMut {
        let bytes = bytes.max(self.size);
        let free = self.resting.iter_mut().position(|buffer| buffer.try_reclaim(bytes));
        free.and_then(|at| self.resting.remove(at)).unwrap_or_else(|| BytesMut::with_capacity(bytes))
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use bytes::Bytes;
    use futures::FutureExt;
    use tokio::io::AsyncWriteExt;

    use super::*;

    /// Simulates a socket read that fills the buffer's free space, and returns all the bytes read.
    fn simulate_full_read(inbound: &mut ReadBuffers) -> Bytes {
        let room = inbound.buffer_with_room();
        let count = room.capacity() - room.len();
        room.resize(room.len() + count, 7);
        inbound.grow_after_full_read();
        let len = inbound.bytes().len();
        inbound.bytes().split_to(len).freeze()
    }

    #[test]
    fn an_unreferenced_buffer_is_reused() {
        let mut inbound = ReadBuffers::new();
        let mut in_flight = VecDeque::new();
        let mut places = std::collections::HashSet::new();
        for _ in 0..1000 {
            in_flight.push_back(simulate_full_read(&mut inbound));
            places.insert(in_flight.back().unwrap().as_ptr());
            if in_flight.len() > 3 {
                in_flight.pop_front();
            }
        }
        assert!(places.len() < 16, "{} places for 1000 reads", places.len());
    }

    #[test]
    fn retained_messages_keep_their_bytes_and_spare_buffers_are_bounded() {
        let mut inbound = ReadBuffers::new();
        let kept: Vec<Bytes> = (0..100).map(|_| simulate_full_read(&mut inbound)).collect();
        assert!(inbound.resting.len() <= SPARE_BUFFERS_MAX);
        assert!(kept.iter().all(|bytes| bytes.iter().all(|byte| *byte == 7)));
    }

    #[test]
    fn an_idle_connection_waits_without_a_buffer_and_loses_no_input() {
        let (mut inbound, mut cx) = (ReadBuffers::new(), Context::from_waker(Waker::noop()));
        let (mut ours, mut theirs) = tokio::io::duplex(4096);
        assert!(inbound.poll_read(&mut ours, &mut cx).is_pending());
        assert_eq!(inbound.current.capacity(), 0);
        theirs.write_all(&[7; BUFFER_BYTES_MIN + 100]).now_or_never().unwrap().unwrap();
        assert!(matches!(inbound.poll_read(&mut ours, &mut cx), Poll::Ready(Ok(BUFFER_BYTES_MIN))));
        assert!(matches!(inbound.poll_read(&mut ours, &mut cx), Poll::Ready(Ok(100))));
        assert_eq!(inbound.bytes()[..], [7u8; BUFFER_BYTES_MIN + 100]);
        drop(theirs);
        assert!(matches!(inbound.poll_read(&mut ours, &mut cx), Poll::Ready(Ok(0))));
    }

    #[test]
    fn a_partial_frame_moves_to_the_next_buffer() {
        let mut inbound = ReadBuffers::new();
        inbound.buffer_with_room().extend_from_slice(&[1; 2000]);
        inbound.grow_after_full_read();
        assert!(inbound.buffer_with_room().capacity() - 2000 >= BUFFER_BYTES_MIN);
        inbound.buffer_with_room().extend_from_slice(&[2; 1000]);
        inbound.shrink();
        assert_eq!(inbound.bytes().len(), 3000);
        assert_eq!((inbound.bytes()[1999], inbound.bytes()[2000]), (1, 2));
    }

    #[test]
    fn an_idle_connection_keeps_no_buffers() {
        let mut inbound = ReadBuffers::new();
        let kept: Vec<Bytes> = (0..10).map(|_| simulate_full_read(&mut inbound)).collect();
        drop(kept);
        inbound.shrink();
        assert_eq!((inbound.current.capacity(), inbound.resting.capacity()), (0, 0));
        assert!(inbound.buffer_with_room().capacity() <= BUFFER_BYTES_MIN);
    }
}
