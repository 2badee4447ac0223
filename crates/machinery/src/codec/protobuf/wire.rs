//! The protobuf wire format.

use crate::Error;

/// A field's content.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Wire<'a> {
    Varint(u64),
    Fixed64(u64),
    Fixed32(u32),
    Bytes(&'a [u8]),
}

/// The wire types.
pub(super) const VARINT: u32 = 0;
pub(super) const FIXED64: u32 = 1;
pub(super) const BYTES: u32 = 2;
const FIXED32: u32 = 5;

/// Iterates over a message's fields.
pub(crate) fn fields(mut rest: &[u8]) -> impl Iterator<Item = Result<(u32, Wire<'_>), Error>> {
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let field = read_field(&mut rest);
        if field.is_err() {
            rest = &[];
        }
        Some(field)
    })
}

fn read_field<'a>(rest: &mut &'a [u8]) -> Result<(u32, Wire<'a>), Error> {
    let tag = varint(rest)?;
    let number =
        u32::try_from(tag >> 3).ok().filter(|number| *number > 0).ok_or_else(|| decode_error("illegal tag"))?;
    let wire = match (tag & 7) as u32 {
        VARINT => Wire::Varint(varint(rest)?),
        FIXED64 => Wire::Fixed64(u64::from_le_bytes(fixed(rest)?)),
        FIXED32 => Wire::Fixed32(u32::from_le_bytes(fixed(rest)?)),
        BYTES => {
            let length = usize::try_from(varint(rest)?).map_err(|_| decode_error("unexpected EOF"))?;
            let (bytes, tail) = rest.split_at_checked(length).ok_or_else(|| decode_error("unexpected EOF"))?;
            *rest = tail;
            Wire::Bytes(bytes)
        }
        other => return Err(decode_error(&format!("illegal wireType {other}"))),
    };
    Ok((number, wire))
}

pub(super) fn varint(rest: &mut &[u8]) -> Result<u64, Error> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let (byte, tail) = rest.split_first().ok_or_else(|| decode_error("unexpected EOF"))?;
        *rest = tail;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(decode_error("integer overflow"))
}

fn fixed<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], Error> {
    let (bytes, tail) = rest.split_first_chunk::<N>().ok_or_else(|| decode_error("unexpected EOF"))?;
    *rest = tail;
    Ok(*bytes)
}

/// Reads a numeric field of a small message; 0 if it is absent.
pub(super) fn read_int_field(message: &[u8], field_number: u32) -> Result<i64, Error> {
    let mut found = 0;
    for field in fields(message) {
        if let (number, Wire::Varint(value)) = field?
            && number == field_number
        {
            found = value.cast_signed();
        }
    }
    Ok(found)
}

/// Reads a bytes field of a small message.
pub(crate) fn read_bytes_field(message: &[u8], field_number: u32) -> Result<Option<&[u8]>, Error> {
    let mut found = None;
    for field in fields(message) {
        if let (number, Wire::Bytes(bytes)) = field?
            && number == field_number
        {
            found = Some(bytes);
        }
    }
    Ok(found)
}

pub(super) fn decode_error(detail: &str) -> Error {
    Error::Protobuf(format!("proto: {detail}"))
}
