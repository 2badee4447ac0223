//! The variables and functions that an expression can use.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock};

use crate::check::{check, check_patterns};
use crate::error::Error;
use crate::expression::Expression;
use crate::function::Function;
use crate::library;
use crate::syntax::parse;
use crate::types::{ObjectType, Type};

/// Looks up an object type that an expression constructs, by name.
pub type FindObject = fn(&str) -> Option<Arc<ObjectType>>;

/// The functions, variables and types that an expression can use. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Env {
    functions: &'static HashMap<&'static str, Arc<Function>>,
    variables: BTreeMap<Arc<str>, Type>,
    find_object: Option<FindObject>,
    bind_enabled: bool,
}

/// All functions by name.
static FUNCTIONS: LazyLock<HashMap<&'static str, Arc<Function>>> = LazyLock::new(|| {
    let mut functions: HashMap<&'static str, Function> = HashMap::new();
    for function in library::functions() {
        match functions.get_mut(function.name) {
            Some(existing) => existing.overloads.extend(function.overloads),
            None => drop(functions.insert(function.name, function)),
        }
    }
    functions.into_iter().map(|(name, function)| (name, Arc::new(function))).collect()
});

impl Env {
    /// An environment with Kubernetes' functions and no variables.
    #[must_use]
    pub fn kubernetes() -> Self {
        Self { functions: &FUNCTIONS, variables: BTreeMap::new(), find_object: None, bind_enabled: false }
    }

    /// The environment of device selectors: `device`, with its driver, attributes and capacities by domain and name.
    #[must_use]
    pub fn device_selector() -> Self {
        let by_domain = |value: Type| Type::map(Type::String, Type::map(Type::String, value));
        let fields = [
            ("driver", Type::String),
            ("attributes", by_domain(Type::Dyn)),
            ("capacity", by_domain(Type::opaque("kubernetes.Quantity"))),
            ("allowMultipleAllocations", Type::Bool),
        ];
        let fields = fields.map(|(name, ty)| (Arc::from(name), ty)).into();
        let device = ObjectType { name: "kubernetes.DRADevice".into(), fields, open: false };
        Self::kubernetes().bindings().variable("device", Type::Object(Arc::new(device)))
    }

    /// Adds a variable. Its name may have dots.
    #[must_use]
    pub fn variable(mut self, name: &str, ty: Type) -> Self {
        self.variables.insert(name.into(), ty);
        self
    }

    /// Removes a variable.
    #[must_use]
    pub fn without(mut self, name: &str) -> Self {
        self.variables.remove(name);
        self
    }

    /// Enables object construction, `Name{field: value}`, and `jsonpatch.escapeKey` for patch paths.
    #[must_use]
    pub fn objects(mut self, find: FindObject) -> Self {
        self.find_object = Some(find);
        self
    }

    /// Enables `cel.bind(name, value, expression)`.
    #[must_use]
    pub fn bindings(mut self) -> Self {
        self.bind_enabled = true;
        self
    }

    /// Parses and type-checks an expression.
    pub fn compile(&self, source: &str) -> Result<Expression, Error> {
        let mut tree = parse(source, self.bind_enabled).map_err(Error::Compile)?;
        check(self, source, &mut tree).map_err(Error::Compile)?;
        check_patterns(&tree)?;
        Ok(Expression::new(source, tree))
    }

    pub(crate) fn variable_type(&self, name: &str) -> Option<Type> {
        self.variables.get(name).cloned()
    }

    pub(crate) fn object_type(&self, name: &str) -> Option<Arc<ObjectType>> {
        self.find_object.and_then(|find| find(name))
    }

    pub(crate) fn function(&self, name: &str) -> Option<Arc<Function>> {
        let is_enabled = self.find_object.is_some() || !name.starts_with("jsonpatch.");
        self.functions.get(name).filter(|_| is_enabled).cloned()
    }
}
