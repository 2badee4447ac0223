//! Parse errors. Validation errors are in [`crate::field`], and API errors in [`crate::status`].

/// An error in text that this crate parses. Each message matches Kubernetes'.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A selector of labels or fields that does not parse.
    #[error("{0}")]
    Selector(String),
    /// A malformed quantity.
    #[error("quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'")]
    QuantityForm,
    /// A quantity whose number does not parse.
    #[error("unable to parse numeric part of quantity")]
    QuantityNumber,
    /// A quantity with an unknown suffix.
    #[error("unable to parse quantity's suffix")]
    QuantitySuffix,
    /// Neither a number nor a percentage.
    #[error("{0}")]
    IntOrString(String),
    /// A time that is not RFC 3339.
    #[error("{0}")]
    Time(String),
    /// A duration that Go would reject.
    #[error("{0}")]
    Duration(String),
    /// A body that is not JSON.
    #[error("{0}")]
    Json(String),
    /// A body that is not YAML.
    #[error("{0}")]
    Yaml(String),
    /// A YAML key that JSON cannot have. The message quotes the input.
    #[error("yaml: invalid map key: {0}")]
    YamlKey(String),
    /// A YAML scalar that does not match its tag. The message quotes the input.
    #[error("yaml: cannot decode {0}")]
    YamlTag(String),
    /// A body that is not protobuf.
    #[error("{0}")]
    Protobuf(String),
    /// A malformed patch.
    #[error("{0}")]
    PatchForm(String),
    /// A patch that cannot be applied to this object.
    #[error("{0}")]
    PatchApply(String),
    /// A patch whose `test` operation failed.
    #[error("{0}")]
    PatchTest(String),
    /// A patch failure that Kubernetes does not classify.
    #[error("{0}")]
    PatchFailed(String),
    /// A patch that exceeds the size limit.
    #[error("{0}")]
    PatchTooLarge(String),
}
