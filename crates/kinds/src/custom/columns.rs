//! A definition's printer columns.

use jiff::Timestamp;
use serde_json::Value;
use trireme_machinery::go;

use super::jsonpath::JsonPath;
use crate::cells;
use crate::check::JsonField;
use crate::table::{Column, NAME};

const CREATION_TIMESTAMP: &str = ".metadata.creationTimestamp";

/// A column and the path of its cells.
#[derive(Debug)]
pub(super) struct PrinterColumn {
    pub(super) column: Column,
    path: JsonPath,
}

// === impl PrinterColumn ===

impl PrinterColumn {
    /// A version's columns: the name, then its printer columns or else the age. As upstream, the list ends before a
    /// path that does not parse.
    pub(super) fn for_version(version: &JsonField<'_>) -> Vec<Self> {
        let additional = version.list("additionalPrinterColumns");
        let mut columns = vec![(NAME.published(), ".metadata.name")];
        columns.extend(additional.iter().map(|column| (header(column), column.str("jsonPath"))));
        if additional.is_empty() {
            columns.push((Column { ty: "date".to_owned(), ..crate::table::AGE.published() }, CREATION_TIMESTAMP));
        }
        columns.into_iter().map_while(|(column, path)| Some(Self { column, path: JsonPath::parse(path)? })).collect()
    }

    /// The column's cell; null if there is no value of its type.
    pub(super) fn cell(&self, object: &Value, now: Timestamp) -> Value {
        let Some(value) = self.path.first(object) else { return Value::Null };
        match self.column.ty.as_str() {
            "integer" => {
                value.as_i64().or_else(|| value.as_f64().map(|number| number as i64)).map_or(Value::Null, Value::from)
            }
            "number" => value.as_f64().map_or(Value::Null, Value::from),
            "boolean" => value.as_bool().map_or(Value::Null, Value::from),
            "date" => match value.as_str() {
                Some("") => "<unknown>".into(),
                Some(text) if text.parse::<Timestamp>().is_err() => "<invalid>".into(),
                Some(_) => cells::since(value, now).into(),
                None => Value::Null,
            },
            _ if value.is_null() => "<no value>".into(),
            _ => value.as_str().map_or_else(|| go::json(value), str::to_owned).into(),
        }
    }
}

fn header(column: &JsonField<'_>) -> Column {
    Column {
        name: column.str("name").to_owned(),
        ty: column.str("type").to_owned(),
        format: column.str("format").to_owned(),
        description: match column.str("description") {
            "" => format!("Custom resource definition column (in JSONPath format): {}", column.str("jsonPath")),
            text => text.to_owned(),
        },
        doc: None,
        priority: i32::try_from(column.int("priority")).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn columns_match_kubectl() {
        let object = json!({
            "metadata": {"annotations": {"example.com/zone": "z"}},
            "spec": {"cronSpec": "* * * * */5", "replicas": 1},
            "status": {"conditions": [{"type": "Synced", "status": "False"}, {"type": "Ready", "status": "True", "a-b": 1}]},
        });
        for (path, ty, cell) in [
            (".spec.cronSpec", "string", json!("* * * * */5")),
            (".spec.replicas", "integer", json!(1)),
            (".spec.replicas", "boolean", Value::Null),
            (".spec.missing", "string", Value::Null),
            (r".metadata.annotations.example\.com/zone", "string", json!("z")),
            (r#".status.conditions[?(@.type=="Ready")].status"#, "string", json!("True")),
            (r".metadata.annotations['example\.com/zone']", "string", json!("z")),
            (".status.conditions[?(@.a-b == 1)].type", "string", json!("Ready")),
            (".status.conditions[].type ", "string", json!("Synced")),
            (".status..type", "string", json!("Synced")),
            (".status.conditions[0].status", "string", json!("False")),
        ] {
            let column = json!({"additionalPrinterColumns": [{"name": "c", "type": ty, "jsonPath": path}]});
            let columns = PrinterColumn::for_version(&JsonField::root(&column));
            assert_eq!(columns[1].cell(&object, Timestamp::UNIX_EPOCH), cell, "{path}");
        }
    }
}
