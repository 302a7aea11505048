//! Splits protobuf messages into fields, so that one field can be dropped and all others, also unknown ones, stay as
//! they are.

use prost::encoding::encode_varint;

/// One field of a protobuf message.
#[derive(Clone, Copy)]
pub(super) struct Field<'a> {
    pub(super) number: u64,
    /// The bytes of a length-delimited or fixed field.
    pub(super) bytes: &'a [u8],
    /// The value of a varint or fixed64 field.
    pub(super) integer: u64,
    /// The encoded bytes of the whole protobuf field, including its key (field number and wire type).
    pub(super) raw: &'a [u8],
}

/// Iterates over the fields of a protobuf message, stopping at the first malformed field.
pub(super) fn fields(mut message: &[u8]) -> impl Iterator<Item = Field<'_>> {
    std::iter::from_fn(move || {
        let (start, mut rest) = (message, message);
        let key = read_varint(&mut rest)?;
        let (bytes, integer) = match key & 7 {
            0 => (&[][..], read_varint(&mut rest)?),
            1 => rest.split_off(..8).and_then(|bytes| Some((bytes, u64::from_le_bytes(*bytes.first_chunk()?))))?,
            2 => (read_delimited(&mut rest)?, 0),
            // Wire types 3 and 4 mark the start and end of a protobuf group, and have no payload.
            3 | 4 => (&[][..], 0),
            5 => (rest.split_off(..4)?, 0),
            _ => return None,
        };
        message = rest;
        Some(Field { number: key >> 3, bytes, integer, raw: &start[..start.len() - rest.len()] })
    })
}

/// Returns the fields of an encoded protobuf message that have the given field number.
pub(super) fn fields_with_number(message: &[u8], number: u64) -> impl Iterator<Item = Field<'_>> {
    fields(message).filter(move |field| field.number == number)
}

/// The value of an integer field; 0 if it is absent.
pub(super) fn integer_field(message: &[u8], number: u64) -> u64 {
    fields_with_number(message, number).last().map_or(0, |field| field.integer)
}

/// Copies a message, omitting the fields with the given field numbers.
pub(super) fn without_fields(message: &[u8], numbers: &[u64]) -> Vec<u8> {
    fields(message).filter(|field| !numbers.contains(&field.number)).flat_map(|field| field.raw).copied().collect()
}

/// Reads a varint length and that many bytes, advancing `rest`.
pub(super) fn read_delimited<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(read_varint(rest)?).ok()?;
    rest.split_off(..len)
}

/// Appends a length-delimited field.
pub(super) fn put_field(out: &mut Vec<u8>, number: u64, bytes: &[u8]) {
    encode_varint(number << 3 | 2, out);
    put_delimited(out, bytes);
}

/// Appends `bytes` to `out`, prefixed with their length, as in a length-delimited protobuf field.
pub(super) fn put_delimited(out: &mut Vec<u8>, bytes: &[u8]) {
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Ignores bits beyond the 64th. prost's decoder refuses them, which would change the bytes that a redaction keeps.
fn read_varint(rest: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *rest.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_varint_that_overflows_does_not_hide_the_fields_after_it() {
        let message = [&[1 << 3][..], &[0xff; 9], &[0x7f, 2 << 3, 5]].concat();
        assert_eq!((integer_field(&message, 1), integer_field(&message, 2)), (u64::MAX, 5));
    }
}
