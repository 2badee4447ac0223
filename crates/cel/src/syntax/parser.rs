//! A recursive descent parser.

use std::sync::Arc;

use super::escapes::unquote;
use super::lexer::{Token, Word, words};
use super::macros;
use crate::ast::{Access, Entry, Expr, Field, Item, Kind, operator};
use crate::source::Issues;
use crate::value::Value;

/// The longest expression, in characters.
const MAX_LENGTH: usize = 100_000;
/// The maximum nesting depth, and the maximum length of an operator chain.
const MAX_DEPTH: u16 = 250;
/// The maximum tree height. Macros make the tree higher than the source's nesting depth.
pub(crate) const MAX_HEIGHT: u16 = 2 * MAX_DEPTH;
/// The maximum number of nodes. Macros duplicate parts of the source.
const MAX_NODES: u32 = 250_000;
/// The tokens that can start an expression, as listed in messages.
const FIRST_TOKENS: &str =
    "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}";
/// Reserved words, which cannot name a variable.
const RESERVED: [&str; 17] = [
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

/// Binary operators, from the lowest precedence. All are left-associative.
const LEVELS: [&[(&str, &str)]; 3] = [
    &[
        ("<", operator::LESS),
        ("<=", operator::LESS_EQUALS),
        (">=", operator::GREATER_EQUALS),
        (">", operator::GREATER),
        ("==", operator::EQUALS),
        ("!=", operator::NOT_EQUALS),
        ("in", operator::IN),
    ],
    &[("+", operator::ADD), ("-", operator::SUBTRACT)],
    &[("*", operator::MULTIPLY), ("/", operator::DIVIDE), ("%", operator::MODULO)],
];

/// Whether a word is reserved, so that it cannot name a variable or a field.
#[must_use]
pub fn is_keyword(word: &str) -> bool {
    matches!(word, "true" | "false" | "null" | "in") || RESERVED.contains(&word)
}

/// Parses `source` and expands macros, including `cel.bind` if `binds`.
pub(crate) fn parse(source: &str, binds: bool) -> Result<Expr, Issues> {
    let mut issues = Issues::new(source);
    let length = source.chars().count();
    if length > MAX_LENGTH {
        issues.add_general(format!("expression code point size exceeds limit: size: {length}, limit {MAX_LENGTH}"));
        return Err(issues);
    }
    let words = words(source, &mut issues);
    let mut parser = Parser { words, next: 0, issues, depth: 0, binds };
    match parser.whole() {
        Ok(expr) if parser.issues.is_empty() => Ok(expr),
        _ => Err(parser.issues),
    }
}

/// An error was reported from which the parser cannot recover.
struct Stop;

struct Parser<'a> {
    words: Vec<Word<'a>>,
    next: usize,
    issues: Issues,
    depth: u16,
    binds: bool,
}

impl<'a> Parser<'a> {
    /// The next token. The parser never advances past the end-of-input token.
    fn word(&self) -> Word<'a> {
        self.ahead(0)
    }

    fn ahead(&self, by: usize) -> Word<'a> {
        let end = Word { token: Token::End, text: "<EOF>", at: 0 };
        self.words.get(self.next + by).or(self.words.last()).copied().unwrap_or(end)
    }

    fn take(&mut self) -> Word<'a> {
        let word = self.word();
        self.next += usize::from(word.token != Token::End);
        word
    }

    /// Consumes `symbol` if it is next.
    fn accept(&mut self, symbol: &str) -> Option<Word<'a>> {
        self.word().is(symbol).then(|| self.take())
    }

    fn syntax(&mut self, at: u32, message: impl AsRef<str>) -> Stop {
        self.issues.add(at, format!("Syntax error: {}", message.as_ref()));
        Stop
    }

    /// Consumes `symbol`, which must be next. `expected` lists the alternatives for the error message.
    fn expect(&mut self, symbol: &str, expected: &str) -> Result<Word<'a>, Stop> {
        if let Some(word) = self.accept(symbol) {
            return Ok(word);
        }
        let word = self.word();
        if word.token != Token::End && self.ahead(1).is(symbol) {
            self.syntax(word.at, format!("extraneous input '{}' expecting {expected}", word.text));
            self.take();
            return Ok(self.take());
        }
        Err(match word.token {
            Token::End => self.syntax(word.at, format!("missing '{symbol}' at '<EOF>'")),
            _ => self.syntax(word.at, format!("mismatched input '{}' expecting {expected}", word.text)),
        })
    }

    /// Checks a node against the height and size limits.
    fn node(&mut self, expr: Expr) -> Result<Expr, Stop> {
        if expr.height > MAX_HEIGHT || expr.count > MAX_NODES { Err(self.too_deep()) } else { Ok(expr) }
    }

    fn too_deep(&mut self) -> Stop {
        self.issues.add_general(format!("expression recursion limit exceeded: {MAX_DEPTH}"));
        Stop
    }

    fn whole(&mut self) -> Result<Expr, Stop> {
        let expr = self.expr()?;
        let word = self.word();
        if word.token == Token::End {
            return Ok(expr);
        }
        let how = if self.ahead(1).token == Token::End { "extraneous" } else { "mismatched" };
        Err(self.syntax(word.at, format!("{how} input '{}' expecting <EOF>", word.text)))
    }

    fn expr(&mut self) -> Result<Expr, Stop> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(self.too_deep());
        }
        let condition = self.logical("||", operator::OR)?;
        let expr = match self.accept("?") {
            None => condition,
            Some(mark) => {
                let yes = self.logical("||", operator::OR)?;
                self.expect(":", "':'")?;
                let no = self.expr()?;
                self.node(Expr::call(mark.at, operator::IF, vec![condition, yes, no]))?
            }
        };
        self.depth -= 1;
        Ok(expr)
    }

    /// Parses terms joined by `||`, or by `&&` within them. All terms of a level form one node, since their order does
    /// not matter.
    fn logical(&mut self, symbol: &str, function: &str) -> Result<Expr, Stop> {
        let term = |parser: &mut Self| match function {
            operator::OR => parser.logical("&&", operator::AND),
            _ => parser.binary(0),
        };
        let first = term(self)?;
        let Some(mark) = self.accept(symbol) else { return Ok(first) };
        let mut terms = vec![first, term(self)?];
        while self.accept(symbol).is_some() {
            terms.push(term(self)?);
        }
        self.node(Expr::call(mark.at, function, terms))
    }

    fn binary(&mut self, level: usize) -> Result<Expr, Stop> {
        let Some(operators) = LEVELS.get(level) else { return self.unary() };
        let mut left = self.binary(level + 1)?;
        while let Some((_, function)) = operators.iter().find(|(symbol, _)| self.word().is(symbol)) {
            let at = self.take().at;
            let right = self.binary(level + 1)?;
            left = self.node(Expr::call(at, function, vec![left, right]))?;
        }
        Ok(left)
    }

    fn unary(&mut self) -> Result<Expr, Stop> {
        for (symbol, function) in [("!", operator::NOT), ("-", operator::NEGATE)] {
            let first = self.word();
            if !first.is(symbol) || (symbol == "-" && matches!(self.ahead(1).token, Token::Int | Token::Float)) {
                continue;
            }
            let mut odd = false;
            while self.word().is(symbol) && !matches!(self.ahead(1).token, Token::Int | Token::Float if symbol == "-") {
                self.take();
                odd = !odd;
            }
            let operand = self.member()?;
            return if odd { self.node(Expr::call(first.at, function, vec![operand])) } else { Ok(operand) };
        }
        self.member()
    }

    fn member(&mut self) -> Result<Expr, Stop> {
        let mut expr = self.primary()?;
        loop {
            if let Some(dot) = self.accept(".") {
                expr = self.selection(expr, dot.at)?;
            } else if let Some(bracket) = self.accept("[") {
                let function = if self.accept("?").is_some() { operator::OPTIONAL_INDEX } else { operator::INDEX };
                let index = self.expr()?;
                self.expect("]", "']'")?;
                expr = Expr::call(bracket.at, function, vec![expr, index]);
            } else {
                return Ok(expr);
            }
            expr = self.node(expr)?;
        }
    }

    /// What follows a dot.
    fn selection(&mut self, operand: Expr, dot: u32) -> Result<Expr, Stop> {
        let how = if self.accept("?").is_some() { Access::Optional } else { Access::Value };
        let name = self.word();
        match name.token {
            Token::Identifier if how == Access::Value && self.ahead(1).is("(") => {
                self.take();
                let bracket = self.take().at;
                let args = self.arguments()?;
                self.call(bracket, name.text, Some(operand), args)
            }
            Token::Identifier | Token::Escaped => {
                self.take();
                let field = Arc::from(name.text.trim_matches('`'));
                Ok(Expr::new(dot, Kind::Select { operand: Box::new(operand), field, how }))
            }
            Token::Symbol(word @ ("true" | "false" | "null")) => {
                Err(self.syntax(name.at, format!("mismatched input '{word}' expecting IDENTIFIER")))
            }
            Token::End => Err(self.syntax(name.at, "no viable alternative at input '.'")),
            _ => Err(self.syntax(name.at, format!("no viable alternative at input '.{}'", name.text))),
        }
    }

    /// Arguments up to the closing bracket.
    fn arguments(&mut self) -> Result<Vec<Expr>, Stop> {
        let mut args = Vec::new();
        if self.accept(")").is_some() {
            return Ok(args);
        }
        loop {
            args.push(self.expr()?);
            if self.accept(",").is_none() {
                self.expect(")", "')'")?;
                return Ok(args);
            }
        }
    }

    /// Builds a call, or expands the macro of that name.
    fn call(&mut self, at: u32, name: &str, target: Option<Expr>, args: Vec<Expr>) -> Result<Expr, Stop> {
        let expr = match macros::expand(at, name, target, args, self.binds) {
            Ok(expr) => expr,
            Err((at, message)) => {
                self.issues.add(at, message);
                Expr::literal(at, Value::Null)
            }
        };
        self.node(expr)
    }

    fn primary(&mut self) -> Result<Expr, Stop> {
        let word = self.word();
        if !word.begins_expression() {
            return self.no_expression();
        }
        let word = self.take();
        match word.token {
            Token::Symbol("(") => {
                let inside = self.expr()?;
                self.expect(")", "')'")?;
                Ok(inside)
            }
            Token::Symbol("[") => self.list(word.at),
            Token::Symbol("{") => self.map(word.at),
            Token::Symbol(".") => match self.word().token {
                Token::Identifier => {
                    let name = self.take();
                    self.named(name, true)
                }
                _ => {
                    Err(self.syntax(self.word().at, format!("no viable alternative at input '.{}'", self.word().text)))
                }
            },
            Token::Identifier => self.named(word, false),
            _ => self.literal(word),
        }
    }

    /// Reports that an expression was expected, and recovers if one starts at the next token.
    fn no_expression(&mut self) -> Result<Expr, Stop> {
        let word = self.take();
        if word.token != Token::End && self.word().begins_expression() {
            self.syntax(word.at, format!("extraneous input '{}' expecting {FIRST_TOKENS}", word.text));
            return self.primary();
        }
        let stop = self.syntax(word.at, format!("mismatched input '{}' expecting {FIRST_TOKENS}", word.text));
        let end = self.word();
        if word.token != Token::End && end.token == Token::End {
            self.syntax(end.at, format!("mismatched input '<EOF>' expecting {FIRST_TOKENS}"));
        }
        Err(stop)
    }

    /// Parses a variable, a function call or an object literal.
    fn named(&mut self, first: Word<'a>, from_root: bool) -> Result<Expr, Stop> {
        if let Some(expr) = self.object(first, from_root)? {
            return Ok(expr);
        }
        if RESERVED.contains(&first.text) {
            self.issues.add(first.at, format!("reserved identifier: {}", first.text));
            if let Some(bracket) = self.accept("(") {
                self.arguments()?;
                return Ok(Expr::literal(bracket.at, Value::Null));
            }
            return Ok(Expr::literal(first.at, Value::Null));
        }
        let name = if from_root { format!(".{}", first.text) } else { first.text.to_owned() };
        match self.accept("(") {
            Some(bracket) => {
                let args = self.arguments()?;
                self.call(bracket.at, &name, None, args)
            }
            None => Ok(Expr::ident(first.at, &name)),
        }
    }

    /// Parses `a.b.C{field: value}`, if it starts here.
    fn object(&mut self, first: Word<'a>, from_root: bool) -> Result<Option<Expr>, Stop> {
        let mut name = first.text.to_owned();
        let mut ahead = 0;
        while self.ahead(ahead).is(".") && self.ahead(ahead + 1).token == Token::Identifier {
            name.push('.');
            name.push_str(self.ahead(ahead + 1).text);
            ahead += 2;
        }
        if !self.ahead(ahead).is("{") {
            return Ok(None);
        }
        if from_root {
            name.insert(0, '.');
        }
        self.next += ahead;
        let bracket = self.take().at;
        let mut fields = Vec::new();
        while self.accept("}").is_none() {
            let optional = self.accept("?").is_some();
            let field = self.word();
            if !matches!(field.token, Token::Identifier | Token::Escaped) {
                let message = format!(
                    "mismatched input '{}' expecting {{'}}', ',', '?', IDENTIFIER, ESC_IDENTIFIER}}",
                    field.text
                );
                return Err(self.syntax(field.at, message));
            }
            self.take();
            let colon = self.expect(":", "':'")?.at;
            let value = self.expr()?;
            fields.push(Field { at: colon, name: field.text.trim_matches('`').into(), value, optional });
            if self.accept(",").is_none() {
                self.expect("}", "{'}', ','}")?;
                break;
            }
        }
        let expr = Expr::new(bracket, Kind::Struct { name: name.into(), fields, of: None });
        self.node(expr).map(Some)
    }

    fn list(&mut self, at: u32) -> Result<Expr, Stop> {
        let mut items = Vec::new();
        while self.accept("]").is_none() {
            let optional = self.accept("?").is_some();
            items.push(Item { value: self.expr()?, optional });
            if self.accept(",").is_none() {
                self.expect("]", "{']', ','}")?;
                break;
            }
        }
        self.node(Expr::new(at, Kind::List(items)))
    }

    fn map(&mut self, at: u32) -> Result<Expr, Stop> {
        let mut entries = Vec::new();
        while self.accept("}").is_none() {
            if self.word().token == Token::End {
                let expected = FIRST_TOKENS.replacen("'(', '.', '-', '!', ", "'}', '(', '.', ',', '-', '!', '?', ", 1);
                return Err(self.syntax(self.word().at, format!("mismatched input '<EOF>' expecting {expected}")));
            }
            let optional = self.accept("?").is_some();
            let key = self.expr()?;
            self.expect(":", "':'")?;
            entries.push(Entry { key, value: self.expr()?, optional });
            if self.accept(",").is_none() {
                self.expect("}", "{'}', ','}")?;
                break;
            }
        }
        self.node(Expr::new(at, Kind::Map(entries)))
    }

    fn literal(&mut self, word: Word<'a>) -> Result<Expr, Stop> {
        // A sign is part of the number literal, so that the minimum integer can be written.
        let (sign, number) = if word.is("-") { ("-", self.take()) } else { ("", word) };
        let text = number.text;
        let value = match number.token {
            Token::Symbol("true") => Ok(Value::Bool(true)),
            Token::Symbol("false") => Ok(Value::Bool(false)),
            Token::Symbol("null") => Ok(Value::Null),
            Token::Int => match text.strip_prefix("0x") {
                Some(hex) => i64::from_str_radix(&format!("{sign}{hex}"), 16),
                None => format!("{sign}{text}").parse(),
            }
            .map(Value::Int)
            .map_err(|_| "invalid int literal"),
            Token::Uint => {
                let text = &text[..text.len() - 1];
                match text.strip_prefix("0x") {
                    Some(hex) => u64::from_str_radix(hex, 16),
                    None => text.parse(),
                }
                .map(Value::Uint)
                .map_err(|_| "invalid uint literal")
            }
            Token::Float => match format!("{sign}{text}").parse::<f64>() {
                Ok(value) if value.is_finite() => Ok(Value::Double(value)),
                _ => Err("invalid double literal"),
            },
            Token::String => {
                let bytes = unquote(text, false);
                bytes.and_then(|b| String::from_utf8(b).map_err(|_| "invalid unicode code point")).map(Value::string)
            }
            Token::Bytes => unquote(&text[1..], true).map(|bytes| Value::Bytes(bytes.into())),
            _ => return Err(self.syntax(number.at, format!("mismatched input '{text}' expecting {FIRST_TOKENS}"))),
        };
        Ok(Expr::literal(
            word.at,
            value.unwrap_or_else(|message| {
                self.issues.add(word.at, message);
                Value::Null
            }),
        ))
    }
}
