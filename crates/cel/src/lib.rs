//! The Common Expression Language as Kubernetes speaks it.
//!
//! Rules of custom resources, admission policies and selectors of devices are expressions in CEL. One is read and checked once,
//! in an [`Env`] that says what it can name, and then run often:
//!
//! ```
//! use trireme_cel::{Env, Meter, Type, Value, limit};
//!
//! let env = Env::kubernetes().variable("self", Type::map(Type::String, Type::Int));
//! let rule = env.compile("self.min <= self.max")?;
//! assert_eq!(rule.output(), &Type::Bool);
//! let object = trireme_cel::from_json(&serde_json::json!({"min": 1, "max": 3}));
//! let value = rule.program().evaluate(&[("self", object)], &mut Meter::new(limit::CALL))?;
//! assert!(value.equals(&Value::Bool(true)));
//! # Ok::<(), trireme_cel::Error>(())
//! ```
//!
//! | module | from | to |
//! |---|---|---|
//! | [`syntax`] | text | tree, macros expanded |
//! | [`check`] | tree | the same with types and functions; or what is wrong, in the words of cel-go |
//! | [`estimate`] | checked tree, sizes of variables | what it may cost |
//! | [`program`], [`eval`] | checked tree, values | a value, paid from a [`Meter`] |
//! | [`library`] | | the functions |
//!
//! Why this is ours: the Rust libraries there are have no types, no limits of cost, and other messages, and Kubernetes refuses
//! objects by all three.
//!
//! Invariants: no expression and no value makes this crate panic; the limit of a [`Meter`] and its [`Interrupt`] end every
//! evaluation; the values that one has made and still holds weigh no more than two large requests.

mod ast;
mod check;
mod env;
mod error;
mod estimate;
mod eval;
mod expression;
mod function;
mod interrupt;
mod library;
mod meter;
mod names;
mod pattern;
mod program;
mod source;
mod syntax;
mod types;
mod value;

pub use env::{Env, FindObject};
pub use error::Error;
pub use estimate::{Range, Sizes};
pub use expression::Expression;
pub use interrupt::Interrupt;
pub use library::{authorizer, is_request_uri};
pub use meter::{Meter, limit};
pub use names::{escape, unescape};
pub use pattern::compile as pattern;
pub use program::{Program, Variables};
pub use source::{Issue, Issues};
pub use syntax::is_keyword;
pub use types::{ObjectType, Type};
pub use value::{Fields, Key, List, ListKind, Map, Named, Opaque, Value, from_json, to_json};
