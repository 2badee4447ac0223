//! The cause of a version, in the form in which it is held in memory.
use prost::Message as _;
use trireme_proto::store::v1::Cause;

/// An encoded [`Cause`], after one byte that says whether it is its own intent. Most are, and omit the second copy.
#[derive(Debug, PartialEq)]
pub(crate) struct PackedCause(Box<[u8]>);

impl PackedCause {
    pub(super) fn new(cause: &Cause) -> Self {
        let is_own_intent = cause.intent == cause.cause && cause.intent_unix_nanos == cause.cause_unix_nanos;
        let shortened = is_own_intent.then(|| Cause { intent: String::new(), intent_unix_nanos: 0, ..cause.clone() });
        let encoded = shortened.as_ref().unwrap_or(cause).encode_to_vec();
        Self([&[u8::from(is_own_intent)], &encoded[..]].concat().into())
    }

    pub(super) fn unpack(&self) -> Cause {
        // The bytes come from the encoder, so they are valid.
        let mut cause = Cause::decode(&self.0[1..]).unwrap_or_default();
        if self.0[0] != 0 {
            cause.intent.clone_from(&cause.cause);
            cause.intent_unix_nanos = cause.cause_unix_nanos;
        }
        cause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cause_is_unpacked_unchanged() {
        for (intent, intent_unix_nanos) in [("a", 2), ("a", 1), ("b", 2), ("", 0)] {
            let cause = Cause {
                cause: "a".into(),
                cause_unix_nanos: 2,
                intent: intent.into(),
                intent_unix_nanos,
                ..Cause::default()
            };
            assert_eq!(PackedCause::new(&cause).unpack(), cause);
        }
        assert_eq!(PackedCause::new(&Cause::default()).unpack(), Cause::default());
    }
}
