//! The arena of types.

use std::collections::HashMap;

use serde_json::{Map, Value};

/// Identifies a [`Type`] in its [`Schema`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TypeId(pub u32);

/// All types reachable from a set of kinds.
#[derive(Debug, Default)]
pub struct Schema {
    types: Vec<Type>,
    names: HashMap<Box<str>, TypeId>,
}

/// One type: a scalar, a list, a map or an object.
#[derive(Debug, Clone)]
pub struct Type {
    /// Its definition name (`io.k8s.api.core.v1.PodSpec`); empty for an anonymous type.
    pub name: Box<str>,
    /// Its Go name, for decoding errors (`v1.PodSpec`, `[]v1.Container`, `map[string]string`, `int32`).
    pub go: Box<str>,
    /// The shape of its values.
    pub shape: Shape,
    /// Sets the type's non-constant defaults. Runs before the defaults of its children.
    pub defaults: Option<DefaultFn>,
}

/// Sets defaults in an object or a map.
pub type DefaultFn = fn(&mut Map<String, Value>);

/// The shape of a type's values.
#[derive(Debug, Clone)]
pub enum Shape {
    /// Any JSON value, preserved as is.
    Any,
    /// Any JSON value, whose maps are granular: field managers own their keys individually (the deduced type of
    /// server-side apply).
    Free,
    /// `true` or `false`.
    Bool,
    /// A 32-bit integer.
    Int32,
    /// A 64-bit integer.
    Int64,
    /// A 64-bit float.
    Double,
    /// A string.
    String,
    /// Bytes, in JSON as base64.
    Bytes,
    /// RFC 3339 with seconds.
    Time,
    /// RFC 3339 with microseconds.
    MicroTime,
    /// A duration in Go's notation (`1m30s`).
    Duration,
    /// A resource quantity (`100m`, `1Gi`).
    Quantity,
    /// An integer or a string.
    IntOrString,
    /// A list.
    List {
        /// The type of the items.
        of: TypeId,
        /// How lists of this type are merged and owned.
        kind: ListKind,
    },
    /// A map with arbitrary keys.
    Map {
        /// The type of the values.
        of: TypeId,
        /// Owned and replaced as a whole.
        atomic: bool,
    },
    /// A map with known keys.
    Object(Object),
    /// One of these types, selected by the value's JSON type (`JSONSchemaPropsOrBool`). In protobuf each is a field of
    /// a message, numbered by its position.
    AnyOf(Vec<TypeId>),
}

/// The fields of an object type.
#[derive(Debug, Clone, Default)]
pub struct Object {
    /// The fields in the order in which Kubernetes declares them.
    pub fields: Vec<Field>,
    /// Owned and replaced as a whole.
    pub atomic: bool,
    /// If set, unknown keys are preserved and their values have this type (`x-kubernetes-preserve-unknown-fields`).
    pub rest: Option<TypeId>,
    /// Set if only one of the fields may be set (`x-kubernetes-unions`): the name of the discriminator, or empty if
    /// there is none.
    pub union: Option<Box<str>>,
    /// The fields' indexes, sorted by the [`fingerprint`] of their names.
    by_name: Vec<(u32, u16)>,
    /// For each [`slot`], the index of one field that has it. This finds most fields without a search.
    by_slot: Box<[u16]>,
    always_present: Vec<u16>,
    defaulted: Vec<u16>,
    numbered: Vec<u16>,
}

/// How a list is merged and owned (`x-kubernetes-list-type`).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub enum ListKind {
    /// Replaced as a whole.
    #[default]
    Atomic,
    /// Its items are unique scalars.
    Set,
    /// Its items are objects, identified by these keys.
    Map(Vec<Box<str>>),
}

/// What a strategic merge patch does with a field (`x-kubernetes-patch-strategy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct PatchStrategy {
    /// Items are merged with those of the original (else the list is replaced).
    pub merge: bool,
    /// Keys of the original that the patch does not name in `$retainKeys` are removed.
    pub retain_keys: bool,
    /// The object is replaced as a whole.
    pub replace: bool,
}

/// When a field appears in a response, as determined by Go's encoding of Kubernetes' structs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Presence {
    /// Always, with the zero value of its type if it is unset (`"resources": {}`).
    Always,
    /// Always, as `null` if it is unset (`"lastProbeTime": null`).
    Null,
    /// Only if it is not empty (`false`, `0`, `""`, `[]` and `{}` are left out).
    OmitEmpty,
    /// Only if it is set; `{}`, `0` and `""` stay.
    OmitNil,
    /// Only if it is set, although it is not a pointer in Go (`creationTimestamp`).
    OmitZero,
    /// Preserved exactly as in the input, including `null`.
    Given,
}

/// A field of an object type.
#[derive(Debug, Clone)]
pub struct Field {
    /// Its key in JSON.
    pub name: Box<str>,
    /// The type of its value.
    pub ty: TypeId,
    /// Listed as `required` in the published schema.
    pub required: bool,
    /// When it appears in a response.
    pub presence: Presence,
    /// A constant default.
    pub default: Option<Box<Value>>,
    /// The published enum values.
    pub enum_values: Vec<Box<str>>,
    /// Whether the field's object or map is atomic. If set, this overrides the type's setting.
    pub atomic: Option<bool>,
    /// What a strategic merge patch does with it.
    pub patch_strategy: PatchStrategy,
    /// The key by which a strategic merge patch identifies this list's items.
    pub patch_merge_key: Option<Box<str>>,
    /// Its number in the protobuf message.
    pub proto_number: u32,
    /// The embedded Go structs that decoding errors name between the object and the field (`PersistentVolumeSource` in
    /// `spec.PersistentVolumeSource.nfs`), joined by dots. Usually empty.
    pub embedded: Box<str>,
    /// The protobuf numbers of these embedded structs, which are enclosing messages in protobuf.
    pub proto_embedded: Vec<u32>,
}

// === impl Schema ===

impl Schema {
    /// The type with this ID, which must come from this schema's builder.
    pub fn get(&self, id: TypeId) -> &Type {
        &self.types[id.0 as usize]
    }

    /// The type's shape.
    pub fn shape(&self, id: TypeId) -> &Shape {
        &self.get(id).shape
    }

    /// The type of that definition name (`io.k8s.api.core.v1.Pod`).
    pub fn find(&self, name: &str) -> Option<TypeId> {
        self.names.get(name).copied()
    }

    /// The field `name` of an object type.
    pub fn field(&self, id: TypeId, name: &str) -> Option<&Field> {
        match self.shape(id) {
            Shape::Object(o) => o.field(name),
            _ => None,
        }
    }

    /// The type of an object's field `name`, or of a map's values.
    pub fn child(&self, id: TypeId, name: &str) -> Option<TypeId> {
        match self.shape(id) {
            Shape::Object(o) => o.field(name).map(|f| f.ty),
            Shape::Map { of, .. } => Some(*of),
            _ => None,
        }
    }

    /// The type of the items of a list or the values of a map.
    pub fn item(&self, id: TypeId) -> Option<TypeId> {
        match self.shape(id) {
            Shape::List { of, .. } | Shape::Map { of, .. } => Some(*of),
            _ => None,
        }
    }

    /// How the list in this field is merged and owned; `None` if it is not a list.
    pub fn list_kind(&self, field: &Field) -> Option<&ListKind> {
        match self.shape(field.ty) {
            Shape::List { kind, .. } => Some(kind),
            _ => None,
        }
    }

    /// Whether a value's JSON type matches the type.
    pub(crate) fn accepts(&self, id: TypeId, value: &Value) -> bool {
        match self.shape(id) {
            Shape::Any | Shape::Free => true,
            Shape::Bool => value.is_boolean(),
            Shape::Int32 | Shape::Int64 | Shape::Double => value.is_number(),
            Shape::String | Shape::Bytes | Shape::Time | Shape::MicroTime | Shape::Duration => value.is_string(),
            Shape::Quantity | Shape::IntOrString => value.is_string() || value.is_number(),
            Shape::List { .. } => value.is_array(),
            Shape::Map { .. } | Shape::Object(_) => value.is_object(),
            Shape::AnyOf(types) => types.iter().any(|t| self.accepts(*t, value)),
        }
    }

    /// All types with their ids.
    pub fn iter(&self) -> impl Iterator<Item = (TypeId, &Type)> {
        (0u32..).map(TypeId).zip(self.types.iter())
    }
}

/// A cheap hash of a name: its length and its first and last bytes, which distinguish most fields without a string
/// comparison.
fn fingerprint(name: &str) -> u32 {
    let letter = |letter: Option<u8>| u32::from(letter.unwrap_or(0));
    (name.len() as u32) << 16 | letter(name.bytes().next()) << 8 | letter(name.bytes().next_back())
}

/// Spreads fingerprints over `0..slots`, by Fibonacci hashing.
fn slot(fingerprint: u32, slots: usize) -> usize {
    ((u64::from(fingerprint.wrapping_mul(0x9e37_79b9)) * slots as u64) >> 32) as usize
}

// === impl Object ===

impl Object {
    /// An object of these fields.
    pub fn new(mut fields: Vec<Field>) -> Self {
        // The schema lives as long as the server.
        fields.shrink_to_fit();
        let indexes = 0..u16::try_from(fields.len()).unwrap_or(u16::MAX);
        let select = |predicate: fn(&Field) -> bool| {
            let mut selected: Vec<u16> = indexes.clone().filter(|i| predicate(&fields[*i as usize])).collect();
            selected.shrink_to_fit();
            selected
        };
        let always_present = select(|field| matches!(field.presence, Presence::Always | Presence::Null));
        let defaulted = select(|field| field.default.is_some());
        let mut numbered = select(|field| field.proto_number > 0);
        let proto_path = |i: &u16| {
            let field = &fields[usize::from(*i)];
            field.proto_embedded.iter().copied().chain([field.proto_number])
        };
        numbered.sort_by(|a, b| proto_path(a).cmp(proto_path(b)));
        let name = |at: u16| &*fields[usize::from(at)].name;
        let mut by_name: Vec<(u32, u16)> = indexes.map(|at| (fingerprint(name(at)), at)).collect();
        by_name.sort_by_key(|(hash, at)| (*hash, name(*at)));
        let mut by_slot: Box<[u16]> = vec![0; fields.len() * 4].into();
        for (hash, at) in &by_name {
            by_slot[slot(*hash, by_slot.len())] = *at;
        }
        Self { fields, atomic: false, rest: None, union: None, by_name, by_slot, always_present, defaulted, numbered }
    }

    /// The field of that name.
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.position(name).map(|at| &self.fields[at])
    }

    /// The index of the named field.
    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        let target = fingerprint(name);
        let likely = usize::from(*self.by_slot.get(slot(target, self.by_slot.len()))?);
        if *self.fields[likely].name == *name {
            return Some(likely);
        }
        let cmp_name = |at: u16| (*self.fields[usize::from(at)].name).cmp(name);
        let found = self.by_name.binary_search_by(|(hash, at)| hash.cmp(&target).then_with(|| cmp_name(*at))).ok()?;
        Some(self.by_name[found].1.into())
    }

    /// The fields that appear in every response.
    pub fn always_present(&self) -> impl Iterator<Item = &Field> {
        self.always_present.iter().map(|i| &self.fields[*i as usize])
    }

    /// The indexes of the fields that exist in protobuf, in numerical order. Fields of one embedded struct are
    /// adjacent.
    pub(crate) fn protobuf_field_order(&self) -> &[u16] {
        &self.numbered
    }

    /// The fields with a constant default.
    pub fn defaulted(&self) -> impl Iterator<Item = &Field> {
        self.defaulted.iter().map(|i| &self.fields[*i as usize])
    }
}

// === impl PatchStrategy ===

impl PatchStrategy {
    /// Parses the notation of the published schema: `merge`, `replace`, `retainKeys`, joined by commas.
    pub fn parse(text: &str) -> Self {
        let has = |word| text.split(',').any(|w| w == word);
        Self { merge: has("merge"), retain_keys: has("retainKeys"), replace: has("replace") }
    }
}

/// Builds a [`Schema`]. Types are reserved first and defined later, so that they can refer to each other in any order.
#[derive(Debug, Default)]
pub struct SchemaBuilder {
    schema: Schema,
}

impl SchemaBuilder {
    /// Reserves an ID for a type that is defined later. Until then it accepts any value.
    pub fn reserve(&mut self, name: &str, go: &str) -> TypeId {
        self.add(Type { name: name.into(), go: go.into(), shape: Shape::Any, defaults: None })
    }

    /// Defines a reserved type.
    pub fn define(&mut self, id: TypeId, shape: Shape) {
        self.schema.types[id.0 as usize].shape = shape;
    }

    /// Sets the defaulting function of the types with this name, or with this Go name if they are anonymous.
    pub fn set_defaults(&mut self, name: &str, defaults: DefaultFn) -> bool {
        let mut found = false;
        for ty in &mut self.schema.types {
            if *ty.name == *name || (ty.name.is_empty() && *ty.go == *name) {
                ty.defaults = Some(defaults);
                found = true;
            }
        }
        found
    }

    /// Adds a type.
    pub fn add(&mut self, ty: Type) -> TypeId {
        let id = TypeId(u32::try_from(self.schema.types.len()).unwrap_or(u32::MAX));
        if !ty.name.is_empty() {
            self.schema.names.insert(ty.name.clone(), id);
        }
        self.schema.types.push(ty);
        id
    }

    /// Copies a type and all types reachable from it from another schema.
    pub fn import(&mut self, from: &Schema, ty: TypeId) -> TypeId {
        self.copy(from, ty, &mut HashMap::new())
    }

    fn copy(&mut self, from: &Schema, ty: TypeId, copied: &mut HashMap<TypeId, TypeId>) -> TypeId {
        if let Some(id) = copied.get(&ty) {
            return *id;
        }
        let source = from.get(ty);
        let id = self.add(Type { shape: Shape::Any, ..source.clone() });
        copied.insert(ty, id);
        let mut shape = source.shape.clone();
        match &mut shape {
            Shape::List { of, .. } | Shape::Map { of, .. } => *of = self.copy(from, *of, copied),
            Shape::Object(object) => {
                let fields = object.fields.iter_mut().map(|field| &mut field.ty);
                fields.chain(&mut object.rest).for_each(|ty| *ty = self.copy(from, *ty, copied));
            }
            Shape::AnyOf(types) => types.iter_mut().for_each(|ty| *ty = self.copy(from, *ty, copied)),
            _ => {}
        }
        self.define(id, shape);
        id
    }

    /// The schema built so far.
    pub fn schema(&self) -> &Schema {
        &self.schema
    }

    /// The finished schema.
    pub fn build(mut self) -> Schema {
        self.schema.types.shrink_to_fit();
        self.schema
    }
}
