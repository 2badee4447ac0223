//! Former names of released items. Each module here extends the public module that it is named after.

pub(crate) mod codec {
    use crate::codec::MAX_RETAINED_DEPTH;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `MAX_RETAINED_DEPTH`")]
    pub const KEPT_DEPTH: usize = MAX_RETAINED_DEPTH;
}

pub(crate) mod codec_deep {
    use crate::codec::deep::is_within_depth_limit;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_within_depth_limit`")]
    pub fn can_be_kept(text: &[u8]) -> bool {
        is_within_depth_limit(text)
    }
}

pub(crate) mod codec_protobuf {
    use crate::Error;
    use crate::codec::protobuf::{Unknown, decode_envelope};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `decode_envelope`")]
    pub fn open(body: &[u8]) -> Result<Unknown<'_>, Error> {
        decode_envelope(body)
    }
}

pub(crate) mod conditions {
    use crate::conditions::is_true;
    use serde_json::Value;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_true`")]
    pub fn holds(object: &Value, ty: &str) -> bool {
        is_true(object, ty)
    }
}

mod field {
    use crate::field::Error;

    impl Error {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `with_formatted_value`")]
        pub fn showing(self, text: impl Into<String>) -> Self {
            self.with_formatted_value(text)
        }
    }
}

pub(crate) mod ownership {
    use crate::ownership::{FieldWriter, eq_ignoring_timestamps, format_violations};
    use serde_json::Value;

    #[doc(hidden)]
    pub use crate::ownership::ApplyError as Refusal;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `FieldWriter`")]
    pub type Author<'a> = FieldWriter<'a>;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `format_violations`")]
    pub fn told(violations: &[String]) -> String {
        format_violations(violations)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `eq_ignoring_timestamps`")]
    pub fn same_but_times(a: &Value, b: &Value) -> bool {
        eq_ignoring_timestamps(a, b)
    }

    #[doc(hidden)]
    pub use crate::ownership::OverlayError as Unfit;
}

mod placement {
    use crate::placement::NodeTerm;
    use std::collections::BTreeSet;

    impl NodeTerm {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `node_names`")]
        pub fn named(&self) -> Option<BTreeSet<String>> {
            self.node_names()
        }
    }
}

pub(crate) mod resources {
    use crate::resources::{Resources, effective_for_pod};
    use serde_json::Value;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `effective_for_pod`")]
    pub fn taken_by_pod(pod: &Value, field: &str) -> Resources {
        effective_for_pod(pod, field)
    }
}

mod schema {
    use crate::schema::{Field, Object};

    impl Object {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `always_present`")]
        pub fn standing(&self) -> impl Iterator<Item = &Field> {
            self.always_present()
        }
    }
}

pub(crate) mod schema_decode {
    use crate::schema::decode::{DecodeError, Strictness, decode_merged};
    use crate::schema::{Schema, TypeId};
    use serde_json::Value;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `decode_merged`")]
    pub fn restore(
        schema: &Schema,
        ty: TypeId,
        value: Value,
        strictness: Strictness,
    ) -> Result<(Value, Vec<String>), DecodeError> {
        decode_merged(schema, ty, value, strictness)
    }
}

pub(crate) mod schema_zero {
    use crate::schema::zero::{normalize_keys, normalize_keys_recursive, normalize_stored};
    use crate::schema::{Schema, TypeId};
    use serde_json::{Map, Value};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `normalize_keys`")]
    pub fn settle(schema: &Schema, ty: TypeId, map: &mut Map<String, Value>) {
        normalize_keys(schema, ty, map)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `normalize_keys_recursive`")]
    pub fn settle_all(schema: &Schema, ty: TypeId, value: &mut Value) {
        normalize_keys_recursive(schema, ty, value)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `normalize_stored`")]
    pub fn settle_stored(schema: &Schema, ty: TypeId, value: &mut Value) {
        normalize_stored(schema, ty, value)
    }
}

pub(crate) mod shard {
    use crate::gvk::GroupResource;
    use crate::shard::{Identity, Range, Selector, shard_key};
    use serde_json::Value;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `shard_key`")]
    pub fn place<'a>(resource: &GroupResource, object: &'a Value) -> &'a str {
        shard_key(resource, object)
    }

    impl<'a> Identity<'a> {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `shard_key`")]
        pub fn place(self, resource: &GroupResource) -> &'a str {
            self.shard_key(resource)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `from_object`")]
        pub fn of(object: &'a Value) -> Self {
            Self::from_object(object)
        }
    }

    impl Range {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `contains_key`")]
        pub fn holds(&self, key: &str) -> bool {
            self.contains_key(key)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `for_shard`")]
        pub fn of(shard: u32, shards: u32) -> Option<Self> {
            Self::for_shard(shard, shards)
        }
    }

    impl Selector {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `contains_key`")]
        pub fn holds(&self, key: &str) -> bool {
            self.contains_key(key)
        }
    }
}
