//! The lexer and parser. The grammar follows the [language definition], and the messages are those of cel-go's parser,
//! which Kubernetes' clients expect.
//!
//! [language definition]: https://github.com/google/cel-spec/blob/master/doc/langdef.md

mod escapes;
mod lexer;
mod macros;
mod parser;

pub use parser::is_keyword;
pub(crate) use parser::{MAX_HEIGHT, parse};
