//! Resource quantities, such as `100m`, `1.5`, `2Gi` and `12e6`.
//!
//! The canonical form has no fraction, uses the largest suffix that allows this, and has an exponent only if the input
//! did. Text that is already canonical is preserved.

mod amount;
mod parse;

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use self::amount::Amount;
use crate::Error;

const DECIMAL_SUFFIXES: [(&str, i32); 10] =
    [("n", -9), ("u", -6), ("m", -3), ("", 0), ("k", 3), ("M", 6), ("G", 9), ("T", 12), ("P", 15), ("E", 18)];
const BINARY_SUFFIXES: [(&str, i32); 6] = [("Ki", 10), ("Mi", 20), ("Gi", 30), ("Ti", 40), ("Pi", 50), ("Ei", 60)];

/// The family of suffixes that a quantity is written with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Format {
    /// `k`, `M`, `G`: powers of 1000.
    #[default]
    DecimalSi,
    /// `Ki`, `Mi`, `Gi`: powers of 1024.
    BinarySi,
    /// `e3`, `e6`: powers of ten.
    DecimalExponent,
}

/// An amount of a resource.
#[derive(Debug, Clone)]
pub struct Quantity {
    amount: Amount,
    format: Format,
    text: Option<Box<str>>,
}

// === impl Quantity ===

impl Quantity {
    /// Parses a quantity.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let parsed = parse::parse(text)?;
        Ok(Self { amount: parsed.amount, format: parsed.format, text: parsed.keep_text.then(|| text.into()) })
    }

    /// Zero.
    pub fn zero() -> Self {
        Self::from_value(0, Format::DecimalSi)
    }

    /// Creates a quantity from an integer.
    pub fn from_value(value: i64, format: Format) -> Self {
        Self { amount: Amount::Small { value, scale: 0 }, format, text: None }
    }

    /// Creates a quantity from a number of thousandths.
    pub fn from_milli(value: i64, format: Format) -> Self {
        Self { amount: Amount::Small { value, scale: -3 }, format, text: None }
    }

    /// Its suffix format.
    pub fn format(&self) -> Format {
        self.format
    }

    /// The value as an integer, rounded up.
    pub fn value(&self) -> i64 {
        self.amount.scaled(0)
    }

    /// The number of thousandths, rounded up.
    pub fn milli_value(&self) -> i64 {
        self.amount.scaled(-3)
    }

    /// An approximation as a float.
    pub fn as_f64(&self) -> f64 {
        self.amount.approximate()
    }

    /// Whether it is zero.
    pub fn is_zero(&self) -> bool {
        self.amount.sign() == Ordering::Equal
    }

    /// Whether it is negative.
    pub fn is_negative(&self) -> bool {
        self.amount.sign() == Ordering::Less
    }

    /// Whether it is a whole number.
    pub fn is_whole(&self) -> bool {
        self.amount.rounded_up(0).1
    }

    /// The sum, in this quantity's format unless this quantity is zero.
    #[must_use]
    pub fn add(&self, other: &Self) -> Self {
        let format = if self.is_zero() { other.format } else { self.format };
        Self { amount: self.amount.plus(&other.amount), format, text: None }
    }

    /// The difference, in this quantity's format unless this quantity is zero.
    #[must_use]
    pub fn sub(&self, other: &Self) -> Self {
        self.add(&Self { amount: other.amount.negated(), format: other.format, text: None })
    }

    fn canonical(&self) -> String {
        if self.is_zero() {
            return "0".to_owned();
        }
        if self.format == Format::BinarySi
            && !self.is_below_1024()
            && let (rounded, true) = self.amount.rounded_up(0)
        {
            let (digits, exponent) = rounded.canonical_binary();
            return format!("{digits}{}", suffix_for(&BINARY_SUFFIXES, exponent * 10));
        }
        let (digits, exponent) = self.amount.canonical_decimal();
        match self.format {
            Format::DecimalExponent if exponent == 0 => digits,
            Format::DecimalExponent => format!("{digits}e{exponent}"),
            _ => format!("{digits}{}", suffix_for(&DECIMAL_SUFFIXES, exponent)),
        }
    }

    /// Whether its magnitude is below the smallest binary suffix.
    fn is_below_1024(&self) -> bool {
        let bound = |value| Amount::Small { value, scale: 0 };
        self.amount.compare(&bound(-1024)).is_gt() && self.amount.compare(&bound(1024)).is_lt()
    }
}

fn suffix_for(suffixes: &[(&'static str, i32)], exponent: i32) -> &'static str {
    suffixes.iter().find(|(_, candidate)| *candidate == exponent).map_or("", |(name, _)| name)
}

impl Default for Quantity {
    fn default() -> Self {
        Self::zero()
    }
}

impl FromStr for Quantity {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        Self::parse(text)
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.text {
            Some(text) => f.write_str(text),
            None => f.write_str(&self.canonical()),
        }
    }
}

impl PartialEq for Quantity {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Quantity {}

impl PartialOrd for Quantity {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Quantity {
    fn cmp(&self, other: &Self) -> Ordering {
        self.amount.compare(&other.amount)
    }
}

impl Serialize for Quantity {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Quantity {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct QuantityVisitor;
        impl Visitor<'_> for QuantityVisitor {
            type Value = Quantity;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a quantity")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Quantity, E> {
                Quantity::parse(text.trim()).map_err(E::custom)
            }

            fn visit_i64<E: de::Error>(self, number: i64) -> Result<Quantity, E> {
                self.visit_str(&number.to_string())
            }

            fn visit_u64<E: de::Error>(self, number: u64) -> Result<Quantity, E> {
                self.visit_str(&number.to_string())
            }

            fn visit_f64<E: de::Error>(self, number: f64) -> Result<Quantity, E> {
                self.visit_str(&number.to_string())
            }
        }
        deserializer.deserialize_any(QuantityVisitor)
    }
}

#[cfg(test)]
mod tests;
