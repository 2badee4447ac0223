//! Type checking and overload resolution, with the rules and messages of cel-go as Kubernetes configures it.

mod literals;
mod unify;

use std::sync::Arc;

pub(crate) use self::literals::patterns;
use self::unify::{Unifier, most_general, unwrapped};
use crate::ast::{Access, Call, Expr, Fold, Kind, operator};
use crate::env::Env;
use crate::function::Function;
use crate::source::Issues;
use crate::types::{ObjectType, Type};
use crate::value::Value;

/// Annotates every node of `expr` with its type, and every call with its function.
pub(crate) fn check(env: &Env, source: &str, expr: &mut Expr) -> Result<(), Issues> {
    let mut checker = Checker { env, scopes: Vec::new(), types: Unifier::default(), issues: Issues::new(source) };
    checker.expr(expr);
    checker.close(expr);
    if checker.types.exceeded_limit() {
        checker.issues.add_general("expression is too complex: its types are too large");
    }
    if checker.issues.is_empty() {
        literals::check(expr, false, &mut checker.issues);
    }
    if checker.issues.is_empty() { Ok(()) } else { Err(checker.issues) }
}

struct Checker<'e> {
    env: &'e Env,
    /// The variables of the enclosing comprehensions, innermost last.
    scopes: Vec<(Arc<str>, Type)>,
    types: Unifier,
    issues: Issues,
}

impl Checker<'_> {
    /// Substitutes the inferred types into `expr` and its descendants.
    fn close(&self, expr: &mut Expr) {
        expr.ty = self.types.resolve(&expr.ty, true);
        match &mut expr.kind {
            Kind::Literal(_) | Kind::Ident(_) => {}
            Kind::Select { operand, .. } => self.close(operand),
            Kind::Call(call) => {
                call.target.as_deref_mut().into_iter().chain(&mut call.args).for_each(|arg| self.close(arg));
            }
            Kind::List(items) => items.iter_mut().for_each(|item| self.close(&mut item.value)),
            Kind::Map(entries) => entries.iter_mut().for_each(|entry| {
                self.close(&mut entry.key);
                self.close(&mut entry.value);
            }),
            Kind::Struct { fields, .. } => fields.iter_mut().for_each(|field| self.close(&mut field.value)),
            Kind::Fold(fold) => {
                let Fold { range, init, condition, step, result, .. } = fold.as_mut();
                [range, init, condition, step, result].into_iter().for_each(|part| self.close(part));
            }
        }
    }

    fn assignable(&mut self, from: &Type, to: &Type) -> bool {
        self.types.assignable([(from, to)])
    }

    fn mismatch(&mut self, at: u32, expected: &Type, found: &Type) {
        self.issues.add(at, format!("expected type '{expected}' but found '{found}'"));
    }

    fn undeclared(&mut self, at: u32, name: &str) -> Type {
        self.issues.add(at, format!("undeclared reference to '{name}' (in container '')"));
        Type::Error
    }

    /// The type of a variable of a loop or of the environment.
    fn variable(&self, name: &str) -> Option<Type> {
        match name.strip_prefix('.') {
            Some(name) => self.env.variable_type(name),
            None => match self.scopes.iter().rev().find(|(known, _)| &**known == name) {
                Some((_, ty)) => Some(ty.clone()),
                None => self.env.variable_type(name),
            },
        }
    }

    fn expr(&mut self, expr: &mut Expr) {
        let at = expr.at;
        if let Some(name) = self.qualified(expr) {
            expr.kind = Kind::Ident(name.into());
        }
        expr.ty = match &mut expr.kind {
            Kind::Literal(value) => value.type_of(),
            Kind::Ident(name) => match self.variable(name) {
                Some(ty) => ty,
                None => match named_type(name.trim_start_matches('.')) {
                    Some(ty) => {
                        let of = Type::type_of(ty.clone());
                        expr.kind = Kind::Literal(Value::Type(ty));
                        of
                    }
                    None => {
                        let name = name.clone();
                        self.undeclared(at, &name)
                    }
                },
            },
            Kind::Select { operand, field, how } => {
                self.expr(operand);
                if let Some(escaped) = self.escaped(&operand.ty, field) {
                    *field = escaped.into();
                }
                let selected = self.selected(at, &operand.ty, field, *how);
                if *how == Access::Has { Type::Bool } else { selected }
            }
            Kind::Call(call) => self.call(at, call),
            Kind::List(items) => {
                let mut of: Option<Type> = None;
                for item in items {
                    self.expr(&mut item.value);
                    let ty = self.present(&item.value, item.optional);
                    of = Some(self.joined(of, ty));
                }
                Type::list(of.unwrap_or_else(|| self.types.open()))
            }
            Kind::Map(entries) => {
                let mut of: (Option<Type>, Option<Type>) = (None, None);
                for entry in entries {
                    self.expr(&mut entry.key);
                    of.0 = Some(self.joined(of.0, entry.key.ty.clone()));
                    self.expr(&mut entry.value);
                    let ty = self.present(&entry.value, entry.optional);
                    of.1 = Some(self.joined(of.1, ty));
                }
                let key = match of.0 {
                    Some(key) => self.types.flat(&key).unwrap_or(key),
                    None => self.types.open(),
                };
                Type::map(key, of.1.unwrap_or_else(|| self.types.open()))
            }
            Kind::Struct { .. } => self.object(expr),
            Kind::Fold(fold) => self.fold(fold),
        };
    }

    /// The dotted name of a selection chain, if it names a variable: `authorizer.requestResource`.
    fn qualified(&self, expr: &Expr) -> Option<String> {
        let mut parts = Vec::new();
        let mut node = expr;
        while let Kind::Select { operand, field, how: Access::Value } = &node.kind {
            parts.push(&**field);
            node = operand;
        }
        let Kind::Ident(first) = &node.kind else { return None };
        if parts.is_empty() || self.scopes.iter().any(|(name, _)| name == first) {
            return None;
        }
        parts.push(first);
        parts.reverse();
        let name = parts.join(".");
        let plain = name.trim_start_matches('.');
        (self.env.variable_type(plain).is_some() || named_type(plain).is_some()).then_some(name)
    }

    /// The type of a field of a value.
    fn selected(&mut self, at: u32, operand: &Type, field: &str, how: Access) -> Type {
        let operand = self.types.resolve(operand, false);
        let (target, optional) = unwrapped(&operand);
        let result = match target {
            Type::Map(_, value) => (**value).clone(),
            Type::Object(object) => self.field(at, object, field),
            Type::Param(_) => {
                self.assignable(&Type::Dyn, target);
                Type::Dyn
            }
            Type::Dyn | Type::Error => Type::Dyn,
            other => {
                self.issues.add(at, format!("type '{other}' does not support field selection"));
                Type::Dyn
            }
        };
        let result = if optional || how == Access::Optional { Type::optional(result) } else { result };
        self.types.resolve(&result, false)
    }

    /// The escaped name of a field that is a reserved word. Since Kubernetes 1.31, `self.namespace` means
    /// `self.__namespace__`.
    fn escaped(&mut self, operand: &Type, field: &str) -> Option<String> {
        let escaped = crate::is_keyword(field).then(|| crate::escape(field))??;
        let operand = self.types.resolve(operand, false);
        let (Type::Object(object), _) = unwrapped(&operand) else { return None };
        (!object.fields.contains_key(field) && object.fields.contains_key(escaped.as_str())).then_some(escaped)
    }

    fn field(&mut self, at: u32, object: &Arc<ObjectType>, field: &str) -> Type {
        object.field(field).unwrap_or_else(|| {
            self.issues.add(at, format!("undefined field '{field}'"));
            Type::Error
        })
    }

    /// The type of a value in a list, map or object literal; for an optional entry, the wrapped type.
    fn present(&mut self, value: &Expr, optional: bool) -> Type {
        if !optional {
            return value.ty.clone();
        }
        let (inside, is_optional) = unwrapped(&value.ty);
        if !is_optional && !inside.is_dyn() {
            self.mismatch(value.at, &Type::optional(inside.clone()), inside);
        }
        inside.clone()
    }

    /// Joins the element type so far, `before`, with the next element's type.
    fn joined(&mut self, before: Option<Type>, next: Type) -> Type {
        let Some(before) = before else { return next };
        if self.assignable(&before, &next) { most_general(&before, &next).clone() } else { Type::Dyn }
    }

    fn object(&mut self, expr: &mut Expr) -> Type {
        let at = expr.at;
        let Kind::Struct { name, fields, of } = &mut expr.kind else { return Type::Error };
        let plain = name.trim_start_matches('.');
        let Some(object) = self.env.object_type(plain) else {
            if let Some(ty) = named_type(plain) {
                self.issues.add(at, format!("'{}' is not a message type", ty.name()));
                return Type::Error;
            }
            let name = name.clone();
            return self.undeclared(at, &name);
        };
        for field in fields {
            self.expr(&mut field.value);
            let wanted = self.field(field.at, &object, &field.name);
            let found = self.present(&field.value, field.optional);
            if !self.assignable(&wanted, &found) {
                let what =
                    format!("expected type of field '{}' is '{wanted}' but provided type is '{found}'", field.name);
                self.issues.add(field.at, what);
            }
        }
        *of = Some(object.clone());
        Type::Object(object)
    }

    fn call(&mut self, at: u32, call: &mut Call) -> Type {
        for arg in &mut call.args {
            self.expr(arg);
        }
        if let Some(target) = &mut call.target {
            let whole = spelled(target).map(|prefix| format!("{prefix}.{}", call.function));
            match whole.and_then(|name| self.env.function(&name)) {
                Some(function) => {
                    call.target = None;
                    return self.overload(at, call, &function);
                }
                None => self.expr(target),
            }
        }
        match self.env.function(call.function.trim_start_matches('.')) {
            Some(function) => self.overload(at, call, &function),
            None => {
                let name = call.function.clone();
                self.undeclared(at, &name)
            }
        }
    }

    /// The result type of a call of `function`, from the overloads that accept its arguments.
    fn overload(&mut self, at: u32, call: &mut Call, function: &Arc<Function>) -> Type {
        if matches!(function.name, operator::AND | operator::OR) {
            let mut result = Type::Bool;
            for arg in &call.args {
                if !self.assignable(&arg.ty, &Type::Bool) {
                    self.mismatch(arg.at, &Type::Bool, &arg.ty);
                    result = Type::Error;
                }
            }
            call.resolved = Some((function.clone(), vec![0]));
            return result;
        }
        let args: Vec<Type> = call.target.as_deref().into_iter().chain(&call.args).map(|arg| arg.ty.clone()).collect();
        let (mut fitting, mut result) = (Vec::new(), None);
        for (i, overload) in function.overloads.iter().enumerate() {
            if overload.member != call.target.is_some() || overload.params.len() != args.len() {
                continue;
            }
            let mut fresh = Vec::new();
            let params: Vec<Type> = overload.params.iter().map(|ty| self.instance(ty, &mut fresh)).collect();
            let gives = self.instance(&overload.result, &mut fresh);
            if !self.types.assignable(args.iter().zip(&params)) {
                continue;
            }
            fitting.push(i);
            let gives = self.types.resolve(&gives, false);
            result = Some(match result {
                None => gives,
                Some(before) if before == Type::Dyn || before == gives => before,
                Some(_) => Type::Dyn,
            });
        }
        let Some(result) = result else {
            let types: Vec<String> = args.iter().map(|ty| self.types.resolve(ty, true).to_string()).collect();
            let signature = match (&call.target, types.split_first()) {
                (Some(_), Some((target, rest))) => format!("{target}.({})", rest.join(", ")),
                _ => format!("({})", types.join(", ")),
            };
            let what = format!("found no matching overload for '{}' applied to '{signature}'", function.name);
            self.issues.add(at, what);
            return Type::Error;
        };
        call.resolved = Some((function.clone(), fitting));
        result
    }

    /// Instantiates a signature's type with a fresh type variable for each type parameter.
    fn instance(&mut self, ty: &Type, fresh: &mut Vec<(Arc<str>, Type)>) -> Type {
        match ty {
            Type::Param(name) => match fresh.iter().find(|(known, _)| known == name) {
                Some((_, open)) => open.clone(),
                None => {
                    let open = self.types.open();
                    fresh.push((name.clone(), open.clone()));
                    open
                }
            },
            Type::List(item) => Type::list(self.instance(item, fresh)),
            Type::Map(key, value) => Type::map(self.instance(key, fresh), self.instance(value, fresh)),
            Type::Type(Some(of)) => Type::type_of(self.instance(of, fresh)),
            Type::Opaque(name, parameters) if !parameters.is_empty() => {
                Type::Opaque(name, parameters.iter().map(|parameter| self.instance(parameter, fresh)).collect())
            }
            _ => ty.clone(),
        }
    }

    fn fold(&mut self, fold: &mut Fold) -> Type {
        self.expr(&mut fold.range);
        self.expr(&mut fold.init);
        let range = self.types.resolve(&fold.range.ty, false);
        let (first, second) = match &range {
            Type::List(item) if fold.second.is_some() => (Type::Int, (**item).clone()),
            Type::List(item) => ((**item).clone(), Type::Error),
            Type::Map(key, value) => ((**key).clone(), (**value).clone()),
            Type::Dyn | Type::Error | Type::Param(_) => {
                self.assignable(&Type::Dyn, &range);
                (Type::Dyn, Type::Dyn)
            }
            other => {
                let what = format!(
                    "expression of type '{other}' cannot be range of a comprehension (must be list, map, or dynamic)"
                );
                self.issues.add(fold.range.at, what);
                (Type::Error, Type::Error)
            }
        };
        let accumulated = fold.init.ty.clone();
        self.scopes.push((fold.accumulator.clone(), accumulated.clone()));
        let outside = self.scopes.len();
        self.scopes.push((fold.variable.clone(), first));
        if let Some(name) = &fold.second {
            self.scopes.push((name.clone(), second));
        }
        for (part, wanted) in [(&mut fold.condition, &Type::Bool), (&mut fold.step, &accumulated)] {
            self.expr(part);
            if !self.assignable(wanted, &part.ty) {
                self.mismatch(part.at, wanted, &part.ty);
            }
        }
        self.scopes.truncate(outside);
        self.expr(&mut fold.result);
        self.scopes.pop();
        self.types.resolve(&fold.result.ty, false)
    }
}

/// The dotted name of a selection chain, such as `a.b`.
fn spelled(expr: &Expr) -> Option<String> {
    match &expr.kind {
        Kind::Ident(name) => Some(name.trim_start_matches('.').to_owned()),
        Kind::Select { operand, field, how: Access::Value } => Some(format!("{}.{field}", spelled(operand)?)),
        _ => None,
    }
}

/// Resolves a type name used in an expression.
fn named_type(name: &str) -> Option<Type> {
    Some(match name {
        "bool" => Type::Bool,
        "bytes" => Type::Bytes,
        "double" => Type::Double,
        "google.protobuf.Duration" => Type::Duration,
        "google.protobuf.Timestamp" => Type::Timestamp,
        "int" => Type::Int,
        "list" => Type::list(Type::Dyn),
        "map" => Type::map(Type::Dyn, Type::Dyn),
        "null_type" => Type::Null,
        "string" => Type::String,
        "type" => Type::Type(None),
        "uint" => Type::Uint,
        "net.IP" => Type::opaque("net.IP"),
        "net.CIDR" => Type::opaque("net.CIDR"),
        "optional_type" => Type::optional(Type::Dyn),
        _ => return None,
    })
}
