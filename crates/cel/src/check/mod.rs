//! Type checking and overload resolution, with the rules and messages of cel-go as Kubernetes configures it.

mod literals;
mod unify;

use std::sync::Arc;

pub(crate) use self::literals::check_patterns;
use self::unify::{Unifier, most_general, strip_optional};
use crate::ast::{Access, Call, Expr, Fold, Kind, operator};
use crate::env::Env;
use crate::function::Function;
use crate::source::Issues;
use crate::types::{ObjectType, Type};
use crate::value::Value;

/// Annotates every node of `expr` with its type, and every call with its function.
pub(crate) fn check(env: &Env, source: &str, expr: &mut Expr) -> Result<(), Issues> {
    let mut checker = Checker { env, scopes: Vec::new(), types: Unifier::default(), issues: Issues::new(source) };
    checker.check_expr(expr);
    checker.finalize_types(expr);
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
    fn finalize_types(&self, expr: &mut Expr) {
        expr.ty = self.types.resolve(&expr.ty, true);
        match &mut expr.kind {
            Kind::Literal(_) | Kind::Ident(_) => {}
            Kind::Select { operand, .. } => self.finalize_types(operand),
            Kind::Call(call) => {
                call.target.as_deref_mut().into_iter().chain(&mut call.args).for_each(|arg| self.finalize_types(arg));
            }
            Kind::List(items) => items.iter_mut().for_each(|item| self.finalize_types(&mut item.value)),
            Kind::Map(entries) => entries.iter_mut().for_each(|entry| {
                self.finalize_types(&mut entry.key);
                self.finalize_types(&mut entry.value);
            }),
            Kind::Struct { fields, .. } => fields.iter_mut().for_each(|field| self.finalize_types(&mut field.value)),
            Kind::Fold(fold) => {
                let Fold { range, init, condition, step, result, .. } = fold.as_mut();
                [range, init, condition, step, result].into_iter().for_each(|part| self.finalize_types(part));
            }
        }
    }

    fn try_assign(&mut self, from: &Type, to: &Type) -> bool {
        self.types.try_assign_all([(from, to)])
    }

    fn report_mismatch(&mut self, at: u32, expected: &Type, found: &Type) {
        self.issues.add(at, format!("expected type '{expected}' but found '{found}'"));
    }

    fn report_undeclared(&mut self, at: u32, name: &str) -> Type {
        self.issues.add(at, format!("undeclared reference to '{name}' (in container '')"));
        Type::Error
    }

    /// The type of a variable of a loop or of the environment.
    fn variable_type(&self, name: &str) -> Option<Type> {
        match name.strip_prefix('.') {
            Some(name) => self.env.variable_type(name),
            None => match self.scopes.iter().rev().find(|(declared, _)| &**declared == name) {
                Some((_, ty)) => Some(ty.clone()),
                None => self.env.variable_type(name),
            },
        }
    }

    fn check_expr(&mut self, expr: &mut Expr) {
        let at = expr.at;
        if let Some(name) = self.qualified_variable(expr) {
            expr.kind = Kind::Ident(name.into());
        }
        expr.ty = match &mut expr.kind {
            Kind::Literal(value) => value.type_of(),
            Kind::Ident(name) => match self.variable_type(name) {
                Some(ty) => ty,
                None => match named_type(name.trim_start_matches('.')) {
                    Some(ty) => {
                        let meta_type = Type::type_of(ty.clone());
                        expr.kind = Kind::Literal(Value::Type(ty));
                        meta_type
                    }
                    None => {
                        let name = name.clone();
                        self.report_undeclared(at, &name)
                    }
                },
            },
            Kind::Select { operand, field, access } => {
                self.check_expr(operand);
                if let Some(escaped) = self.escaped_field(&operand.ty, field) {
                    *field = escaped.into();
                }
                let field_type = self.select_type(at, &operand.ty, field, *access);
                if *access == Access::Has { Type::Bool } else { field_type }
            }
            Kind::Call(call) => self.check_call(at, call),
            Kind::List(items) => {
                let mut item_type: Option<Type> = None;
                for item in items {
                    self.check_expr(&mut item.value);
                    let ty = self.entry_type(&item.value, item.optional);
                    item_type = Some(self.join_types(item_type, ty));
                }
                Type::list(item_type.unwrap_or_else(|| self.types.fresh_var()))
            }
            Kind::Map(entries) => {
                let mut entry_types: (Option<Type>, Option<Type>) = (None, None);
                for entry in entries {
                    self.check_expr(&mut entry.key);
                    entry_types.0 = Some(self.join_types(entry_types.0, entry.key.ty.clone()));
                    self.check_expr(&mut entry.value);
                    let ty = self.entry_type(&entry.value, entry.optional);
                    entry_types.1 = Some(self.join_types(entry_types.1, ty));
                }
                let key = match entry_types.0 {
                    Some(key) => self.types.erase_elements(&key).unwrap_or(key),
                    None => self.types.fresh_var(),
                };
                Type::map(key, entry_types.1.unwrap_or_else(|| self.types.fresh_var()))
            }
            Kind::Struct { .. } => self.check_struct(expr),
            Kind::Fold(fold) => self.check_fold(fold),
        };
    }

    /// The dotted name of a selection chain, if it names a variable: `authorizer.requestResource`.
    fn qualified_variable(&self, expr: &Expr) -> Option<String> {
        let mut parts = Vec::new();
        let mut node = expr;
        while let Kind::Select { operand, field, access: Access::Value } = &node.kind {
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
        let unprefixed = name.trim_start_matches('.');
        (self.env.variable_type(unprefixed).is_some() || named_type(unprefixed).is_some()).then_some(name)
    }

    /// The type of a field of a value.
    fn select_type(&mut self, at: u32, operand: &Type, field: &str, access: Access) -> Type {
        let operand = self.types.resolve(operand, false);
        let (target, optional) = strip_optional(&operand);
        let result = match target {
            Type::Map(_, value) => (**value).clone(),
            Type::Object(object) => self.field_type(at, object, field),
            Type::Param(_) => {
                self.try_assign(&Type::Dyn, target);
                Type::Dyn
            }
            Type::Dyn | Type::Error => Type::Dyn,
            other => {
                self.issues.add(at, format!("type '{other}' does not support field selection"));
                Type::Dyn
            }
        };
        let result = if optional || access == Access::Optional { Type::optional(result) } else { result };
        self.types.resolve(&result, false)
    }

    /// The escaped name of a field that is a reserved word. Since Kubernetes 1.31, `self.namespace` means
    /// `self.__namespace__`.
    fn escaped_field(&mut self, operand: &Type, field: &str) -> Option<String> {
        let escaped = crate::is_keyword(field).then(|| crate::escape(field))??;
        let operand = self.types.resolve(operand, false);
        let (Type::Object(object), _) = strip_optional(&operand) else { return None };
        (!object.fields.contains_key(field) && object.fields.contains_key(escaped.as_str())).then_some(escaped)
    }

    fn field_type(&mut self, at: u32, object: &Arc<ObjectType>, field: &str) -> Type {
        object.field(field).unwrap_or_else(|| {
            self.issues.add(at, format!("undefined field '{field}'"));
            Type::Error
        })
    }

    /// The type of a value in a list, map or object literal; for an optional entry, the wrapped type.
    fn entry_type(&mut self, value: &Expr, optional: bool) -> Type {
        if !optional {
            return value.ty.clone();
        }
        let (inner, is_optional) = strip_optional(&value.ty);
        if !is_optional && !inner.is_dyn() {
            self.report_mismatch(value.at, &Type::optional(inner.clone()), inner);
        }
        inner.clone()
    }

    /// Joins the element type so far, `current`, with the next element's type.
    fn join_types(&mut self, current: Option<Type>, next: Type) -> Type {
        let Some(current) = current else { return next };
        if self.try_assign(&current, &next) { most_general(&current, &next).clone() } else { Type::Dyn }
    }

    fn check_struct(&mut self, expr: &mut Expr) -> Type {
        let at = expr.at;
        let Kind::Struct { name, fields, object_type } = &mut expr.kind else { return Type::Error };
        let unprefixed = name.trim_start_matches('.');
        let Some(object) = self.env.object_type(unprefixed) else {
            if let Some(ty) = named_type(unprefixed) {
                self.issues.add(at, format!("'{}' is not a message type", ty.name()));
                return Type::Error;
            }
            let name = name.clone();
            return self.report_undeclared(at, &name);
        };
        for field in fields {
            self.check_expr(&mut field.value);
            let expected = self.field_type(field.at, &object, &field.name);
            let found = self.entry_type(&field.value, field.optional);
            if !self.try_assign(&expected, &found) {
                let message =
                    format!("expected type of field '{}' is '{expected}' but provided type is '{found}'", field.name);
                self.issues.add(field.at, message);
            }
        }
        *object_type = Some(object.clone());
        Type::Object(object)
    }

    fn check_call(&mut self, at: u32, call: &mut Call) -> Type {
        for arg in &mut call.args {
            self.check_expr(arg);
        }
        if let Some(target) = &mut call.target {
            let qualified_name = dotted_name(target).map(|prefix| format!("{prefix}.{}", call.function));
            match qualified_name.and_then(|name| self.env.function(&name)) {
                Some(function) => {
                    call.target = None;
                    return self.resolve_overload(at, call, &function);
                }
                None => self.check_expr(target),
            }
        }
        match self.env.function(call.function.trim_start_matches('.')) {
            Some(function) => self.resolve_overload(at, call, &function),
            None => {
                let name = call.function.clone();
                self.report_undeclared(at, &name)
            }
        }
    }

    /// The result type of a call of `function`, from the overloads that accept its arguments.
    fn resolve_overload(&mut self, at: u32, call: &mut Call, function: &Arc<Function>) -> Type {
        if matches!(function.name, operator::AND | operator::OR) {
            let mut result = Type::Bool;
            for arg in &call.args {
                if !self.try_assign(&arg.ty, &Type::Bool) {
                    self.report_mismatch(arg.at, &Type::Bool, &arg.ty);
                    result = Type::Error;
                }
            }
            call.resolved = Some((function.clone(), vec![0]));
            return result;
        }
        let args: Vec<Type> = call.target.as_deref().into_iter().chain(&call.args).map(|arg| arg.ty.clone()).collect();
        let (mut matching, mut result) = (Vec::new(), None);
        for (i, overload) in function.overloads.iter().enumerate() {
            if overload.is_member != call.target.is_some() || overload.params.len() != args.len() {
                continue;
            }
            let mut type_vars = Vec::new();
            let params: Vec<Type> = overload.params.iter().map(|ty| self.instantiate(ty, &mut type_vars)).collect();
            let return_type = self.instantiate(&overload.result, &mut type_vars);
            if !self.types.try_assign_all(args.iter().zip(&params)) {
                continue;
            }
            matching.push(i);
            let return_type = self.types.resolve(&return_type, false);
            result = Some(match result {
                None => return_type,
                Some(previous) if previous == Type::Dyn || previous == return_type => previous,
                Some(_) => Type::Dyn,
            });
        }
        let Some(result) = result else {
            let types: Vec<String> = args.iter().map(|ty| self.types.resolve(ty, true).to_string()).collect();
            let signature = match (&call.target, types.split_first()) {
                (Some(_), Some((target, rest))) => format!("{target}.({})", rest.join(", ")),
                _ => format!("({})", types.join(", ")),
            };
            let message = format!("found no matching overload for '{}' applied to '{signature}'", function.name);
            self.issues.add(at, message);
            return Type::Error;
        };
        call.resolved = Some((function.clone(), matching));
        result
    }

    /// Instantiates a signature's type with a fresh type variable for each type parameter.
    fn instantiate(&mut self, ty: &Type, type_vars: &mut Vec<(Arc<str>, Type)>) -> Type {
        match ty {
            Type::Param(name) => match type_vars.iter().find(|(declared, _)| declared == name) {
                Some((_, type_var)) => type_var.clone(),
                None => {
                    let type_var = self.types.fresh_var();
                    type_vars.push((name.clone(), type_var.clone()));
                    type_var
                }
            },
            Type::List(item) => Type::list(self.instantiate(item, type_vars)),
            Type::Map(key, value) => Type::map(self.instantiate(key, type_vars), self.instantiate(value, type_vars)),
            Type::Type(Some(inner)) => Type::type_of(self.instantiate(inner, type_vars)),
            Type::Opaque(name, parameters) if !parameters.is_empty() => {
                Type::Opaque(name, parameters.iter().map(|parameter| self.instantiate(parameter, type_vars)).collect())
            }
            _ => ty.clone(),
        }
    }

    fn check_fold(&mut self, fold: &mut Fold) -> Type {
        self.check_expr(&mut fold.range);
        self.check_expr(&mut fold.init);
        let range = self.types.resolve(&fold.range.ty, false);
        let (first, second) = match &range {
            Type::List(item) if fold.second_variable.is_some() => (Type::Int, (**item).clone()),
            Type::List(item) => ((**item).clone(), Type::Error),
            Type::Map(key, value) => ((**key).clone(), (**value).clone()),
            Type::Dyn | Type::Error | Type::Param(_) => {
                self.try_assign(&Type::Dyn, &range);
                (Type::Dyn, Type::Dyn)
            }
            other => {
                let message = format!(
                    "expression of type '{other}' cannot be range of a comprehension (must be list, map, or dynamic)"
                );
                self.issues.add(fold.range.at, message);
                (Type::Error, Type::Error)
            }
        };
        let accumulator_type = fold.init.ty.clone();
        self.scopes.push((fold.accumulator.clone(), accumulator_type.clone()));
        let outer_len = self.scopes.len();
        self.scopes.push((fold.variable.clone(), first));
        if let Some(name) = &fold.second_variable {
            self.scopes.push((name.clone(), second));
        }
        for (part, expected) in [(&mut fold.condition, &Type::Bool), (&mut fold.step, &accumulator_type)] {
            self.check_expr(part);
            if !self.try_assign(expected, &part.ty) {
                self.report_mismatch(part.at, expected, &part.ty);
            }
        }
        self.scopes.truncate(outer_len);
        self.check_expr(&mut fold.result);
        self.scopes.pop();
        self.types.resolve(&fold.result.ty, false)
    }
}

/// The dotted name of a selection chain, such as `a.b`.
fn dotted_name(expr: &Expr) -> Option<String> {
    match &expr.kind {
        Kind::Ident(name) => Some(name.trim_start_matches('.').to_owned()),
        Kind::Select { operand, field, access: Access::Value } => Some(format!("{}.{field}", dotted_name(operand)?)),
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
