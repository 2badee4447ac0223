//! Precomputes the paths of certain fields from a kind's schema, so that objects need not be searched.

use trireme_machinery::schema::{Schema, Shape, TypeId};

use crate::facts;

/// One step towards a field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    Field(Box<str>),
    /// Every item of a list or value of a map.
    Each,
}

/// The steps from the root of a kind to a field.
pub(crate) type FieldLocation = Vec<Step>;

/// A type name (`core.v1.PodSpec`) and the dotted paths of fields below it (`resources.claims`).
pub(crate) type Fields = (&'static str, &'static [&'static str]);

/// Finds these fields below a type, including nested occurrences.
pub(crate) fn find(schema: &Schema, ty: TypeId, fields: &[Fields]) -> Vec<FieldLocation> {
    let resolve = |(name, fields): &Fields| Some((schema.find(&facts::full_name(name))?, *fields));
    let fields = fields.iter().filter_map(resolve).collect();
    let mut search = Search { schema, fields, path: Vec::new(), stack: Vec::new(), found: Vec::new() };
    search.visit(ty);
    search.found
}

struct Search<'a> {
    schema: &'a Schema,
    fields: Vec<(TypeId, &'static [&'static str])>,
    /// The field names along the path; `None` means every item.
    path: Vec<Option<&'a str>>,
    stack: Vec<TypeId>,
    found: Vec<FieldLocation>,
}

// === impl Search ===

impl Search<'_> {
    fn visit(&mut self, ty: TypeId) {
        let schema = self.schema;
        match schema.shape(ty) {
            Shape::Object(object) if !self.stack.contains(&ty) => {
                self.stack.push(ty);
                let targets = self.fields.iter().find(|(owner, _)| *owner == ty).map(|(_, fields)| *fields);
                let targets = targets.unwrap_or_default();
                let paths: Vec<FieldLocation> = targets.iter().map(|field| self.path_to(field)).collect();
                self.found.extend(paths);
                for field in &object.fields {
                    self.path.push(Some(&*field.name));
                    self.visit(field.ty);
                    self.path.pop();
                }
                self.stack.pop();
            }
            Shape::List { of, .. } | Shape::Map { of, .. } => {
                self.path.push(None);
                self.visit(*of);
                self.path.pop();
            }
            _ => {}
        }
    }

    /// The path of a field of the current type.
    fn path_to(&self, field: &str) -> FieldLocation {
        let parent = self.path.iter().map(|step| step.map_or(Step::Each, |name| Step::Field(name.into())));
        parent.chain(field.split('.').map(|name| Step::Field(name.into()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Registry;

    /// The dotted paths of these fields in a Deployment.
    fn dotted_paths(fields: &[Fields]) -> Vec<String> {
        let kind = Registry::builtin().by_kind("apps", "v1", "Deployment").unwrap();
        let step = |step: &Step| match step {
            Step::Field(name) => name.to_string(),
            Step::Each => "*".to_owned(),
        };
        let paths = find(&kind.schema, kind.ty, fields);
        paths.iter().map(|path| path.iter().map(step).collect::<Vec<_>>().join(".")).collect()
    }

    #[test]
    fn finds_every_occurrence_of_a_field() {
        let pod = "spec.template.spec";
        assert_eq!(dotted_paths(&[("core.v1.PodSpec", &["resources.claims"])]), [format!("{pod}.resources.claims")]);
        let mut lists = dotted_paths(&[("core.v1.ResourceRequirements", &["claims"])]);
        lists.retain(|path| path.contains("ontainers"));
        lists.sort();
        let claims_path = |list: &str| format!("{pod}.{list}.*.resources.claims");
        assert_eq!(
            lists,
            [claims_path("containers"), claims_path("ephemeralContainers"), claims_path("initContainers")]
        );
        assert!(dotted_paths(&[("core.v1.ConfigMap", &["data"])]).is_empty());
    }
}
