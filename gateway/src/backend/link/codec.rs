//! A tonic codec for protobuf messages.

use std::marker::PhantomData;

use bytes::{Buf, BufMut};
use prost::Message;
use sequencer::TrafficCounter;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// A protobuf codec that encodes messages of type `E` and decodes messages of type `D`.
pub(super) struct ProstCodec<E, D>(PhantomData<fn(E) -> D>);

/// The encoder or the decoder of one call or stream, for messages of type `M`.
pub(super) struct ProstHalf<M>(TrafficCounter, PhantomData<fn(M) -> M>);

impl<E, D> Default for ProstCodec<E, D> {
    fn default() -> ProstCodec<E, D> {
        ProstCodec(PhantomData)
    }
}

impl<E: Message + 'static, D: Message + Default + 'static> Codec for ProstCodec<E, D> {
    type Encode = E;
    type Decode = D;
    type Encoder = ProstHalf<E>;
    type Decoder = ProstHalf<D>;

    fn encoder(&mut self) -> ProstHalf<E> {
        ProstHalf(TrafficCounter::sent("gateway"), PhantomData)
    }

    fn decoder(&mut self) -> ProstHalf<D> {
        ProstHalf(TrafficCounter::received("gateway"), PhantomData)
    }
}

impl<E: Message + 'static> Encoder for ProstHalf<E> {
    type Item = E;
    type Error = Status;

    fn encode(&mut self, item: E, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        // Writing reduces the buffer's remaining capacity. That gives the size without a second pass over the message.
        let capacity = out.remaining_mut();
        item.encode(out).map_err(|error| Status::internal(error.to_string()))?;
        self.0.count(capacity - out.remaining_mut());
        Ok(())
    }
}

impl<D: Message + Default + 'static> Decoder for ProstHalf<D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        self.0.count(bytes.remaining());
        D::decode(bytes).map(Some).map_err(|error| Status::invalid_argument(error.to_string()))
    }
}
