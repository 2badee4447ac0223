//! Former names of released items. Each module here extends the public module that it is named after.

pub(crate) mod root {
    use crate::apiextensions::CLEANUP_FINALIZER;
    use crate::{Empties, Kind};
    use serde_json::Value;
    use std::borrow::Cow;
    use trireme_machinery::schema::decode::Strictness;
    use trireme_machinery::status::Status;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `CLEANUP_FINALIZER`")]
    pub const CLEANUP: &str = CLEANUP_FINALIZER;

    #[doc(hidden)]
    pub use crate::Description as About;

    impl Kind {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `strict_decoding_error`")]
        pub fn strict_refusal(&self, errors: &[String]) -> Status {
            self.strict_decoding_error(errors)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `decode_merged`")]
        pub fn restore(&self, value: Value, strictness: Strictness) -> Result<(Value, Vec<String>), Status> {
            self.decode_merged(value, strictness)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `normalize_for_storage`")]
        pub fn settle_stored(&self, obj: &mut Value) {
            self.normalize_for_storage(obj)
        }
    }

    impl Empties {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `restored`")]
        pub fn within<'a>(&self, object: &'a Value) -> Cow<'a, Value> {
            self.restored(object)
        }
    }
}

pub(crate) mod admission {
    use crate::admission::{Environment, patch_object_type};
    use std::sync::Arc;
    use trireme_cel::ObjectType;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `Environment`")]
    pub type Names = Environment;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `patch_object_type`")]
    pub fn made(name: &str) -> Option<Arc<ObjectType>> {
        patch_object_type(name)
    }

    impl Environment {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `for_authorization`")]
        pub fn of_access() -> Self {
            Self::for_authorization()
        }
    }
}

pub(crate) mod custom {
    use crate::custom::{CrdKinds, CrdVersion, compute_status};
    use serde_json::Value;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `compute_status`")]
    pub fn settle(definition: &mut Value, all: &[Value], now: &str) {
        compute_status(definition, all, now)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `CrdKinds`")]
    pub type Defined = CrdKinds;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `CrdVersion`")]
    pub type Custom = CrdVersion;
}

pub(crate) mod metadata {
    use crate::metadata::validate_field_manager;
    use trireme_machinery::field::ErrorList;
    use trireme_machinery::path::Path;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `validate_field_manager`")]
    pub fn field_manager(name: &str, path: &Path) -> ErrorList {
        validate_field_manager(name, path)
    }
}

pub(crate) mod quota {
    use crate::quota::{Evaluator, EvaluatorContext, counted_resources};
    use serde_json::Value;
    use trireme_machinery::gvk::GroupResource;
    use trireme_machinery::resources::Resources;

    #[doc(hidden)]
    pub use crate::quota::EvaluatorContext as Surroundings;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `counted_resources`")]
    pub fn counted(limit: &str) -> Vec<GroupResource> {
        counted_resources(limit)
    }

    impl Evaluator {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `matches_limit`")]
        pub fn looks_at(&self, limit: &str) -> bool {
            self.matches_limit(limit)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `usage`")]
        pub fn cost(&self, object: &Value, ctx: &dyn EvaluatorContext) -> Resources {
            self.usage(object, ctx)
        }
    }
}
