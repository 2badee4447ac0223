//! Decoding a request's body into an object of a kind.

use serde_json::Value;
use trireme_machinery::codec::{self, StrictError};
use trireme_machinery::schema::decode::{DecodeError, Strictness, decode_merged, normalise};
use trireme_machinery::status::Status;

use crate::Kind;
use crate::custom::Nulls;

impl Kind {
    /// Decodes an object of this kind. If requested, also returns the dropped fields.
    pub fn decode(&self, value: Value, strictness: Strictness) -> Result<(Value, Vec<StrictError>), DecodeError> {
        let decoded = match &self.custom {
            Some(custom) => custom.decode(&self.schema, value, strictness, Nulls::Drop),
            None => normalise(&self.schema, self.ty, value, strictness),
        };
        self.with_type_meta(decoded)
    }

    /// Like [`Self::decode`], for the result of a strategic merge patch or an apply.
    pub fn decode_merged(
        &self,
        value: Value,
        strictness: Strictness,
    ) -> Result<(Value, Vec<StrictError>), DecodeError> {
        let restored = match &self.custom {
            Some(custom) => custom.decode(&self.schema, value, strictness, Nulls::Keep),
            None => decode_merged(&self.schema, self.ty, value, strictness),
        };
        self.with_type_meta(restored)
    }

    fn with_type_meta(
        &self,
        decoded: Result<(Value, Vec<StrictError>), DecodeError>,
    ) -> Result<(Value, Vec<StrictError>), DecodeError> {
        let (mut obj, strict_errors) = decoded?;
        // The client may omit the type, since the request identifies it.
        if let Some(map) = obj.as_object_mut() {
            map.insert("apiVersion".to_owned(), self.api_version().into());
            map.insert("kind".to_owned(), self.kind.as_str().into());
        }
        Ok((obj, strict_errors))
    }

    /// The error for a body that cannot be decoded.
    pub fn cannot_be_handled(&self, error: &DecodeError) -> Status {
        Status::bad_request(format!(
            "{} in version \"{}\" cannot be handled as a {}: {error}",
            self.kind, self.version, self.kind
        ))
    }

    /// The error for a body with unknown or duplicate fields under strict validation.
    pub fn strict_decoding_error(&self, errors: &[StrictError]) -> Status {
        self.cannot_be_handled(&DecodeError(codec::strict_error(errors)))
    }
}
