//! A pass-through tonic codec. Messages are raw bytes, which `rpc/codec/` interprets.

use bytes::{Buf, BufMut, Bytes};
use futures::{Stream, StreamExt, future};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use super::TrafficCounter;
use crate::Malformed;

/// A tonic codec that sends and receives raw bytes unchanged.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RawCodec;

/// The encoder or the decoder of one call or stream.
pub(super) struct RawHalf(TrafficCounter);

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = RawHalf;
    type Decoder = RawHalf;

    fn encoder(&mut self) -> RawHalf {
        RawHalf(TrafficCounter::sent("node"))
    }

    fn decoder(&mut self) -> RawHalf {
        RawHalf(TrafficCounter::received("node"))
    }
}

impl Encoder for RawHalf {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        self.0.count(item.len());
        out.put(item);
        Ok(())
    }
}

impl Decoder for RawHalf {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        self.0.count(bytes.remaining());
        Ok(Some(bytes.copy_to_bytes(bytes.remaining())))
    }
}

/// Decodes messages until one fails to decode or the stream ends.
pub(super) fn decode_stream<T: Send>(
    messages: impl Stream<Item = Bytes> + Send,
    decode: impl Fn(&Bytes) -> Result<T, Malformed> + Send,
) -> impl Stream<Item = T> + Send {
    messages.scan((), move |(), message| {
        let warn = |wrong: &Malformed| tracing::warn!(?wrong, "cannot decode a message from another node");
        future::ready(decode(&message).inspect_err(warn).ok())
    })
}
