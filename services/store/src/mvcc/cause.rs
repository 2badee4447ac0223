//! The cause of a version, in the form in which it is held in memory.
use prost::Message as _;
use trireme_proto::store::v1::Cause;

/// An encoded [`Cause`]. It takes one allocation instead of six, and less than two thirds of the memory.
#[derive(Debug, PartialEq)]
pub(crate) struct PackedCause(Box<[u8]>);

impl PackedCause {
    pub(super) fn new(cause: &Cause) -> Self {
        Self(cause.encode_to_vec().into())
    }

    pub(super) fn unpack(&self) -> Cause {
        // The bytes come from the encoder, so they are valid.
        Cause::decode(&*self.0).unwrap_or_default()
    }
}
