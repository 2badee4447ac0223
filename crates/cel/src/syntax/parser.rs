//! A recursive descent parser.

use std::sync::Arc;

use super::escapes::unquote;
use super::lexer::{Token, TokenKind, tokenize};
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
const PRECEDENCE_LEVELS: [&[(&str, &str)]; 3] = [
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

/// Parses `source` and expands macros, including `cel.bind` if `bind_enabled`.
pub(crate) fn parse(source: &str, bind_enabled: bool) -> Result<Expr, Issues> {
    let mut issues = Issues::new(source);
    let length = source.chars().count();
    if length > MAX_LENGTH {
        issues.add_general(format!("expression code point size exceeds limit: size: {length}, limit {MAX_LENGTH}"));
        return Err(issues);
    }
    let tokens = tokenize(source, &mut issues);
    let mut parser = Parser { tokens, next: 0, issues, depth: 0, bind_enabled };
    match parser.parse_all() {
        Ok(expr) if parser.issues.is_empty() => Ok(expr),
        _ => Err(parser.issues),
    }
}

/// An error was reported from which the parser cannot recover.
struct Abort;

struct Parser<'a> {
    tokens: Vec<Token<'a>>,
    next: usize,
    issues: Issues,
    depth: u16,
    bind_enabled: bool,
}

impl<'a> Parser<'a> {
    /// The next token. The parser never advances past the end-of-input token.
    fn peek(&self) -> Token<'a> {
        self.peek_nth(0)
    }

    fn peek_nth(&self, n: usize) -> Token<'a> {
        let end = Token { kind: TokenKind::End, text: "<EOF>", at: 0 };
        self.tokens.get(self.next + n).or(self.tokens.last()).copied().unwrap_or(end)
    }

    fn advance(&mut self) -> Token<'a> {
        let token = self.peek();
        self.next += usize::from(token.kind != TokenKind::End);
        token
    }

    /// Consumes `symbol` if it is next.
    fn accept(&mut self, symbol: &str) -> Option<Token<'a>> {
        self.peek().is(symbol).then(|| self.advance())
    }

    fn syntax_error(&mut self, at: u32, message: impl AsRef<str>) -> Abort {
        self.issues.add(at, format!("Syntax error: {}", message.as_ref()));
        Abort
    }

    /// Consumes `symbol`, which must be next. `expected` lists the alternatives for the error message.
    fn expect(&mut self, symbol: &str, expected: &str) -> Result<Token<'a>, Abort> {
        if let Some(token) = self.accept(symbol) {
            return Ok(token);
        }
        let token = self.peek();
        if token.kind != TokenKind::End && self.peek_nth(1).is(symbol) {
            self.syntax_error(token.at, format!("extraneous input '{}' expecting {expected}", token.text));
            self.advance();
            return Ok(self.advance());
        }
        Err(match token.kind {
            TokenKind::End => self.syntax_error(token.at, format!("missing '{symbol}' at '<EOF>'")),
            _ => self.syntax_error(token.at, format!("mismatched input '{}' expecting {expected}", token.text)),
        })
    }

    /// Checks a node against the height and size limits.
    fn check_limits(&mut self, expr: Expr) -> Result<Expr, Abort> {
        if expr.height > MAX_HEIGHT || expr.node_count > MAX_NODES { Err(self.too_deep()) } else { Ok(expr) }
    }

    fn too_deep(&mut self) -> Abort {
        self.issues.add_general(format!("expression recursion limit exceeded: {MAX_DEPTH}"));
        Abort
    }

    fn parse_all(&mut self) -> Result<Expr, Abort> {
        let expr = self.expr()?;
        let token = self.peek();
        if token.kind == TokenKind::End {
            return Ok(expr);
        }
        let problem = if self.peek_nth(1).kind == TokenKind::End { "extraneous" } else { "mismatched" };
        Err(self.syntax_error(token.at, format!("{problem} input '{}' expecting <EOF>", token.text)))
    }

    fn expr(&mut self) -> Result<Expr, Abort> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(self.too_deep());
        }
        let condition = self.logical("||", operator::OR)?;
        let expr = match self.accept("?") {
            None => condition,
            Some(op) => {
                let if_true = self.logical("||", operator::OR)?;
                self.expect(":", "':'")?;
                let if_false = self.expr()?;
                self.check_limits(Expr::call(op.at, operator::IF, vec![condition, if_true, if_false]))?
            }
        };
        self.depth -= 1;
        Ok(expr)
    }

    /// Parses terms joined by `||`, or by `&&` within them. All terms of a level form one node, since their order does
    /// not matter.
    fn logical(&mut self, symbol: &str, function: &str) -> Result<Expr, Abort> {
        let term = |parser: &mut Self| match function {
            operator::OR => parser.logical("&&", operator::AND),
            _ => parser.binary(0),
        };
        let first = term(self)?;
        let Some(op) = self.accept(symbol) else { return Ok(first) };
        let mut terms = vec![first, term(self)?];
        while self.accept(symbol).is_some() {
            terms.push(term(self)?);
        }
        self.check_limits(Expr::call(op.at, function, terms))
    }

    fn binary(&mut self, level: usize) -> Result<Expr, Abort> {
        let Some(operators) = PRECEDENCE_LEVELS.get(level) else { return self.unary() };
        let mut left = self.binary(level + 1)?;
        while let Some((_, function)) = operators.iter().find(|(symbol, _)| self.peek().is(symbol)) {
            let at = self.advance().at;
            let right = self.binary(level + 1)?;
            left = self.check_limits(Expr::call(at, function, vec![left, right]))?;
        }
        Ok(left)
    }

    fn unary(&mut self) -> Result<Expr, Abort> {
        for (symbol, function) in [("!", operator::NOT), ("-", operator::NEGATE)] {
            let first = self.peek();
            if !first.is(symbol)
                || (symbol == "-" && matches!(self.peek_nth(1).kind, TokenKind::Int | TokenKind::Float))
            {
                continue;
            }
            let mut odd = false;
            while self.peek().is(symbol)
                && !matches!(self.peek_nth(1).kind, TokenKind::Int | TokenKind::Float if symbol == "-")
            {
                self.advance();
                odd = !odd;
            }
            let operand = self.member()?;
            return if odd { self.check_limits(Expr::call(first.at, function, vec![operand])) } else { Ok(operand) };
        }
        self.member()
    }

    fn member(&mut self) -> Result<Expr, Abort> {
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
            expr = self.check_limits(expr)?;
        }
    }

    /// Parses what follows a dot.
    fn selection(&mut self, operand: Expr, dot_at: u32) -> Result<Expr, Abort> {
        let access = if self.accept("?").is_some() { Access::Optional } else { Access::Value };
        let name = self.peek();
        match name.kind {
            TokenKind::Identifier if access == Access::Value && self.peek_nth(1).is("(") => {
                self.advance();
                let paren_at = self.advance().at;
                let args = self.arguments()?;
                self.call(paren_at, name.text, Some(operand), args)
            }
            TokenKind::Identifier | TokenKind::QuotedIdentifier => {
                self.advance();
                let field = Arc::from(name.text.trim_matches('`'));
                Ok(Expr::new(dot_at, Kind::Select { operand: Box::new(operand), field, access }))
            }
            TokenKind::Symbol(keyword @ ("true" | "false" | "null")) => {
                Err(self.syntax_error(name.at, format!("mismatched input '{keyword}' expecting IDENTIFIER")))
            }
            TokenKind::End => Err(self.syntax_error(name.at, "no viable alternative at input '.'")),
            _ => Err(self.syntax_error(name.at, format!("no viable alternative at input '.{}'", name.text))),
        }
    }

    /// Parses arguments up to the closing parenthesis.
    fn arguments(&mut self) -> Result<Vec<Expr>, Abort> {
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
    fn call(&mut self, at: u32, name: &str, target: Option<Expr>, args: Vec<Expr>) -> Result<Expr, Abort> {
        let expr = match macros::expand(at, name, target, args, self.bind_enabled) {
            Ok(expr) => expr,
            Err((at, message)) => {
                self.issues.add(at, message);
                Expr::literal(at, Value::Null)
            }
        };
        self.check_limits(expr)
    }

    fn primary(&mut self) -> Result<Expr, Abort> {
        let token = self.peek();
        if !token.begins_expression() {
            return self.expected_expression();
        }
        let token = self.advance();
        match token.kind {
            TokenKind::Symbol("(") => {
                let inner = self.expr()?;
                self.expect(")", "')'")?;
                Ok(inner)
            }
            TokenKind::Symbol("[") => self.list(token.at),
            TokenKind::Symbol("{") => self.map(token.at),
            TokenKind::Symbol(".") => match self.peek().kind {
                TokenKind::Identifier => {
                    let name = self.advance();
                    self.ident_or_call(name, true)
                }
                _ => Err(self
                    .syntax_error(self.peek().at, format!("no viable alternative at input '.{}'", self.peek().text))),
            },
            TokenKind::Identifier => self.ident_or_call(token, false),
            _ => self.literal(token),
        }
    }

    /// Reports that an expression was expected, and recovers if one starts at the next token.
    fn expected_expression(&mut self) -> Result<Expr, Abort> {
        let token = self.advance();
        if token.kind != TokenKind::End && self.peek().begins_expression() {
            self.syntax_error(token.at, format!("extraneous input '{}' expecting {FIRST_TOKENS}", token.text));
            return self.primary();
        }
        let abort = self.syntax_error(token.at, format!("mismatched input '{}' expecting {FIRST_TOKENS}", token.text));
        let end = self.peek();
        if token.kind != TokenKind::End && end.kind == TokenKind::End {
            self.syntax_error(end.at, format!("mismatched input '<EOF>' expecting {FIRST_TOKENS}"));
        }
        Err(abort)
    }

    /// Parses a variable, a function call or an object literal.
    fn ident_or_call(&mut self, first: Token<'a>, from_root: bool) -> Result<Expr, Abort> {
        if let Some(expr) = self.object(first, from_root)? {
            return Ok(expr);
        }
        if RESERVED.contains(&first.text) {
            self.issues.add(first.at, format!("reserved identifier: {}", first.text));
            if let Some(paren) = self.accept("(") {
                self.arguments()?;
                return Ok(Expr::literal(paren.at, Value::Null));
            }
            return Ok(Expr::literal(first.at, Value::Null));
        }
        let name = if from_root { format!(".{}", first.text) } else { first.text.to_owned() };
        match self.accept("(") {
            Some(paren) => {
                let args = self.arguments()?;
                self.call(paren.at, &name, None, args)
            }
            None => Ok(Expr::ident(first.at, &name)),
        }
    }

    /// Parses `a.b.C{field: value}`, if it starts here.
    fn object(&mut self, first: Token<'a>, from_root: bool) -> Result<Option<Expr>, Abort> {
        let mut name = first.text.to_owned();
        let mut offset = 0;
        while self.peek_nth(offset).is(".") && self.peek_nth(offset + 1).kind == TokenKind::Identifier {
            name.push('.');
            name.push_str(self.peek_nth(offset + 1).text);
            offset += 2;
        }
        if !self.peek_nth(offset).is("{") {
            return Ok(None);
        }
        if from_root {
            name.insert(0, '.');
        }
        self.next += offset;
        let brace_at = self.advance().at;
        let mut fields = Vec::new();
        while self.accept("}").is_none() {
            let optional = self.accept("?").is_some();
            let field = self.peek();
            if !matches!(field.kind, TokenKind::Identifier | TokenKind::QuotedIdentifier) {
                let message = format!(
                    "mismatched input '{}' expecting {{'}}', ',', '?', IDENTIFIER, ESC_IDENTIFIER}}",
                    field.text
                );
                return Err(self.syntax_error(field.at, message));
            }
            self.advance();
            let colon_at = self.expect(":", "':'")?.at;
            let value = self.expr()?;
            fields.push(Field { at: colon_at, name: field.text.trim_matches('`').into(), value, optional });
            if self.accept(",").is_none() {
                self.expect("}", "{'}', ','}")?;
                break;
            }
        }
        let expr = Expr::new(brace_at, Kind::Struct { name: name.into(), fields, object_type: None });
        self.check_limits(expr).map(Some)
    }

    fn list(&mut self, at: u32) -> Result<Expr, Abort> {
        let mut items = Vec::new();
        while self.accept("]").is_none() {
            let optional = self.accept("?").is_some();
            items.push(Item { value: self.expr()?, optional });
            if self.accept(",").is_none() {
                self.expect("]", "{']', ','}")?;
                break;
            }
        }
        self.check_limits(Expr::new(at, Kind::List(items)))
    }

    fn map(&mut self, at: u32) -> Result<Expr, Abort> {
        let mut entries = Vec::new();
        while self.accept("}").is_none() {
            if self.peek().kind == TokenKind::End {
                let expected = FIRST_TOKENS.replacen("'(', '.', '-', '!', ", "'}', '(', '.', ',', '-', '!', '?', ", 1);
                return Err(self.syntax_error(self.peek().at, format!("mismatched input '<EOF>' expecting {expected}")));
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
        self.check_limits(Expr::new(at, Kind::Map(entries)))
    }

    fn literal(&mut self, token: Token<'a>) -> Result<Expr, Abort> {
        // A sign is part of the number literal, so that the minimum integer can be written.
        let (sign, number) = if token.is("-") { ("-", self.advance()) } else { ("", token) };
        let text = number.text;
        let value = match number.kind {
            TokenKind::Symbol("true") => Ok(Value::Bool(true)),
            TokenKind::Symbol("false") => Ok(Value::Bool(false)),
            TokenKind::Symbol("null") => Ok(Value::Null),
            TokenKind::Int => match text.strip_prefix("0x") {
                Some(hex) => i64::from_str_radix(&format!("{sign}{hex}"), 16),
                None => format!("{sign}{text}").parse(),
            }
            .map(Value::Int)
            .map_err(|_| "invalid int literal"),
            TokenKind::Uint => {
                let text = &text[..text.len() - 1];
                match text.strip_prefix("0x") {
                    Some(hex) => u64::from_str_radix(hex, 16),
                    None => text.parse(),
                }
                .map(Value::Uint)
                .map_err(|_| "invalid uint literal")
            }
            TokenKind::Float => match format!("{sign}{text}").parse::<f64>() {
                Ok(value) if value.is_finite() => Ok(Value::Double(value)),
                _ => Err("invalid double literal"),
            },
            TokenKind::String => {
                let bytes = unquote(text, false);
                bytes.and_then(|b| String::from_utf8(b).map_err(|_| "invalid unicode code point")).map(Value::string)
            }
            TokenKind::Bytes => unquote(&text[1..], true).map(|bytes| Value::Bytes(bytes.into())),
            _ => {
                return Err(self.syntax_error(number.at, format!("mismatched input '{text}' expecting {FIRST_TOKENS}")));
            }
        };
        Ok(Expr::literal(
            token.at,
            value.unwrap_or_else(|message| {
                self.issues.add(token.at, message);
                Value::Null
            }),
        ))
    }
}
