//! The columns of a Table, which `kubectl get` prints for a kind.

use jiff::Timestamp;
use serde_json::Value;

use crate::{cells, json};

/// Computes the cell of one column.
pub type CellFn = fn(&Value, Timestamp) -> Value;

/// A column of a Table, as it is published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// Its heading.
    pub name: String,
    /// The type of its cells (`string`, `integer`, `date`).
    pub ty: String,
    /// The format of its cells (`name`), mostly empty.
    pub format: String,
    /// Its description; empty if it comes from a field.
    pub description: String,
    /// The type (by its published name) and field whose description is that of the column.
    pub doc: Option<(String, String)>,
    /// 0 for columns that are always shown, higher for `-o wide`.
    pub priority: i32,
}

/// A column of a built-in kind.
#[derive(Debug, Clone, Copy)]
pub struct TableColumn {
    name: &'static str,
    ty: &'static str,
    format: &'static str,
    description: Description,
    priority: i32,
    cell: CellFn,
}

/// A column's description.
#[derive(Debug, Clone, Copy)]
pub enum Description {
    /// Literal text.
    Text(&'static str),
    /// The description of a type's field (`core.v1.PodSpec`, `nodeName`).
    Field(&'static str, &'static str),
}

const METADATA: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// The name of the object.
pub(crate) const NAME: TableColumn = TableColumn {
    format: "name",
    ..column("Name", "string", Description::Field(METADATA, "name"), |o, _| cells::text(o, "metadata.name"))
};
/// The age of the object.
pub(crate) const AGE: TableColumn =
    column("Age", "string", Description::Field(METADATA, "creationTimestamp"), cells::age);
/// When the object was created.
const CREATED_AT: TableColumn =
    column("Created At", "date", Description::Field(METADATA, "creationTimestamp"), |o, _| {
        json::at(o, "metadata.creationTimestamp").clone()
    });

/// The columns of kinds that have none of their own.
pub(crate) static DEFAULT_COLUMNS: &[TableColumn] = &[NAME, CREATED_AT];
/// Name and age.
pub(crate) static NAME_AND_AGE: &[TableColumn] = &[NAME, AGE];

/// A column that is always shown.
pub(crate) const fn column(
    name: &'static str,
    ty: &'static str,
    description: Description,
    cell: CellFn,
) -> TableColumn {
    TableColumn { name, ty, format: "", description, priority: 0, cell }
}

/// A column that only `-o wide` shows.
pub(crate) const fn wide(name: &'static str, ty: &'static str, description: Description, cell: CellFn) -> TableColumn {
    TableColumn { name, ty, format: "", description, priority: 1, cell }
}

/// A literal column description.
pub(crate) const fn literal(text: &'static str) -> Description {
    Description::Text(text)
}

/// A column description taken from a field.
pub(crate) const fn field(ty: &'static str, name: &'static str) -> Description {
    Description::Field(ty, name)
}

/// The column for a template's containers.
pub(crate) const fn containers(cell: CellFn) -> TableColumn {
    wide("Containers", "string", literal("Names of each container in the template."), cell)
}

/// The column for a template's images.
pub(crate) const fn images(cell: CellFn) -> TableColumn {
    wide("Images", "string", literal("Images referenced by each container in the template."), cell)
}

// === impl TableColumn ===

impl TableColumn {
    /// Sets the column's format.
    pub(crate) const fn with_format(mut self, format: &'static str) -> Self {
        self.format = format;
        self
    }

    /// The column as it is published.
    pub fn published(&self) -> Column {
        let (description, doc) = match self.description {
            Description::Text(text) => (text.to_owned(), None),
            Description::Field(ty, field) => (String::new(), Some((crate::facts::full_name(ty), field.to_owned()))),
        };
        Column {
            name: self.name.to_owned(),
            ty: self.ty.to_owned(),
            format: self.format.to_owned(),
            description,
            doc,
            priority: self.priority,
        }
    }

    /// The cell of an object.
    pub fn cell(&self, obj: &Value, now: Timestamp) -> Value {
        (self.cell)(obj, now)
    }
}
