//! The Common Expression Language (CEL), with Kubernetes' libraries and cost limits.
//!
//! CRD validation rules, admission policies and device selectors are CEL expressions. Each is parsed and type-checked
//! once, in an [`Env`] that declares its variables, and then evaluated many times:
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
//! | [`check`] | tree | tree with types and overloads, or cel-go's errors |
//! | [`estimate`] | checked tree, sizes of variables | cost bounds |
//! | [`program`], [`eval`] | checked tree, values | a value, charged to a [`Meter`] |
//! | [`library`] | | the functions |
//!
//! The existing Rust crates have no type checker, no cost limits and different error messages. Kubernetes' validation
//! depends on all three.
//!
//! Invariants: no expression or value causes a panic; a [`Meter`]'s limit and its [`Interrupt`] bound every evaluation;
//! the values that an evaluation holds never exceed twice the maximum request size.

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
pub use library::{authorizer, is_request_uri, semver};
pub use meter::{Meter, limit};
pub use names::{escape, unescape};
pub use pattern::{compile as pattern, compile_rust as rust_pattern};
pub use program::{Program, Variables};
pub use source::{Issue, Issues};
pub use syntax::is_keyword;
pub use types::{ObjectType, Type};
pub use value::{Fields, Key, List, ListKind, Map, Named, Opaque, Value, from_json, to_json};
