//! Adapters between a derived `Deserialize` and the parser, which put the path of the field into each error.
//!
//! The parser still converts every scalar, and adds the line to each error.

use std::{cell::Cell, iter, marker::PhantomData};

use serde::{
    Deserialize, Deserializer,
    de::{
        DeserializeSeed, Error as _, MapAccess, SeqAccess, Visitor,
        value::{MapDeserializer, SeqDeserializer, StrDeserializer},
    },
};

use super::unknown;

type Names = &'static [&'static str];

/// A value that is read through the adapters.
pub(super) struct Root<T>(pub(super) T);

/// Reads the value at a path, and prefixes its error with the path.
struct At<S> {
    path: String,
    seed: S,
}

/// The state of one [`At`].
struct Position {
    path: String,
    /// The value is a section or a list, so an error comes from one of its entries and has its path already.
    is_entered: Cell<bool>,
}

/// Replaces the parser's errors with a description of the expected value.
struct Input<'a, D> {
    parser: D,
    position: &'a Position,
}

/// Visits a value that may be null.
struct Nullable<'a, V> {
    shape: Shape,
    visitor: V,
    position: &'a Position,
}

#[derive(Clone, Copy)]
enum Shape {
    Optional,
    List,
    Section(Names),
}

struct Items<'a, A> {
    parser: A,
    path: &'a str,
    count: usize,
}

struct Fields<'a, A> {
    parser: A,
    section: Section<'a>,
}

struct Section<'a> {
    path: &'a str,
    names: Names,
    seen: Vec<&'static str>,
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Root<T> {
    fn deserialize<D: Deserializer<'de>>(parser: D) -> Result<Self, D::Error> {
        At { path: String::new(), seed: PhantomData::<T> }.deserialize(parser).map(Self)
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for At<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<S::Value, D::Error> {
        let position = &Position { path: self.path, is_entered: Cell::new(false) };
        self.seed.deserialize(Input { parser, position }).map_err(|error| {
            if position.is_entered.get() || position.path.is_empty() {
                return error;
            }
            D::Error::custom(format!("{}: {error}", position.path))
        })
    }
}

// === impl Input ===

impl<'de, D: Deserializer<'de>> Input<'_, D> {
    fn nullable<V: Visitor<'de>>(self, shape: Shape, visitor: V) -> Result<V::Value, D::Error> {
        self.parser.deserialize_option(Nullable { shape, visitor, position: self.position })
    }
}

macro_rules! scalars {
    ($($($method:ident)+ => $expected:literal,)+) => {$($(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            self.parser.$method(visitor).map_err(|_| D::Error::custom(concat!("expected ", $expected)))
        }
    )+)+};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Input<'_, D> {
    type Error = D::Error;

    scalars! {
        deserialize_bool => "true or false",
        deserialize_u16 => "a port number",
        deserialize_u32 deserialize_i64 => "an integer",
        deserialize_str deserialize_string => "a string",
        deserialize_any => "another kind of value",
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 u8 u64 f32 f64 char bytes byte_buf unit unit_struct newtype_struct tuple tuple_struct map identifier
        ignored_any
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.nullable(Shape::Optional, visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.nullable(Shape::List, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, names: Names, visitor: V) -> Result<V::Value, D::Error> {
        self.nullable(Shape::Section(names), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        let result = self.parser.deserialize_enum(name, variants, visitor);
        result.map_err(|_| D::Error::custom(format!("expected {}", unknown::alternatives(variants))))
    }
}

// === impl Nullable ===

impl<'de, V: Visitor<'de>> Visitor<'de> for Nullable<'_, V> {
    type Value = V::Value;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.visitor.expecting(formatter)
    }

    fn visit_none<E: serde::de::Error>(self) -> Result<V::Value, E> {
        match self.shape {
            Shape::Optional => self.visitor.visit_none(),
            Shape::List => self.visitor.visit_seq(SeqDeserializer::new(iter::empty::<()>())),
            Shape::Section(_) => self.visitor.visit_map(MapDeserializer::new(iter::empty::<((), ())>())),
        }
    }

    fn visit_some<D: Deserializer<'de>>(self, parser: D) -> Result<V::Value, D::Error> {
        let position = self.position;
        let (result, expected) = match self.shape {
            Shape::Optional => return self.visitor.visit_some(Input { parser, position }),
            Shape::List => (parser.deserialize_seq(self), "expected a list"),
            Shape::Section(_) => (parser.deserialize_map(self), "expected fields in the form `NAME: VALUE`"),
        };
        result.map_err(|error| if position.is_entered.get() { error } else { D::Error::custom(expected) })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, parser: A) -> Result<V::Value, A::Error> {
        self.position.is_entered.set(true);
        self.visitor.visit_seq(Items { parser, path: &self.position.path, count: 0 })
    }

    fn visit_map<A: MapAccess<'de>>(self, parser: A) -> Result<V::Value, A::Error> {
        let Shape::Section(names) = self.shape else { return Err(A::Error::custom("expected a list")) };
        self.position.is_entered.set(true);
        let section = Section { path: &self.position.path, names, seen: Vec::new() };
        self.visitor.visit_map(Fields { parser, section })
    }
}

// === impl Items ===

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Items<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        let path = format!("{}[{}]", self.path, self.count);
        self.count += 1;
        self.parser.next_element_seed(At { path, seed })
    }
}

// === impl Fields ===

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Fields<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        let name = self.parser.next_key_seed(&mut self.section)?;
        name.map(|name| seed.deserialize(StrDeserializer::new(name))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        let name = self.section.seen.last().copied().unwrap_or_default();
        self.parser.next_value_seed(At { path: unknown::join(self.section.path, name), seed })
    }
}

/// Reads the name of the section's next field.
impl<'de> DeserializeSeed<'de> for &mut Section<'_> {
    type Value = &'static str;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<&'static str, D::Error> {
        let key = String::deserialize(parser).unwrap_or_default();
        let Some(name) = self.names.iter().copied().find(|name| *name == key) else {
            return Err(D::Error::custom(unknown::field(self.path, &key, self.names)));
        };
        if self.seen.contains(&name) {
            return Err(D::Error::custom(format!("the field `{}` appears twice", unknown::join(self.path, name))));
        }
        self.seen.push(name);
        Ok(name)
    }
}
