//! [Kubernetes' JSONPath](https://kubernetes.io/docs/reference/kubectl/jsonpath/), as far as printer columns need it:
//! one path, no templates. It is older than RFC 9535 and differs from it; the rules are those of client-go's
//! `util/jsonpath`.

mod parse;

use std::cmp::Ordering;

use serde_json::Value;

/// How many values a search may visit. Unions and descents multiply, and upstream has no bound on them.
const MAX_VISITS: usize = 1 << 18;

/// A path, parsed.
#[derive(Debug)]
pub(super) struct JsonPath(Vec<Step>);

#[derive(Debug)]
enum Step {
    /// `.name`
    Field(String),
    /// `.*`
    Wildcard,
    /// `..`
    Descent,
    /// `[1:5:2]`, `[1]`, `[*]`
    Slice { start: isize, end: Option<isize>, stride: isize },
    /// `[1,2]`, `['a','b']`
    Union(Vec<JsonPath>),
    /// `[?(@.a)]`, or with an operator and its right side: `[?(@.a==1)]`
    Filter(JsonPath, Option<(String, JsonPath)>),
    /// `"text"`, `1`, `true`
    Literal(Value),
    /// Any other word. It parses, but fails the search that reaches it.
    Identifier,
}

/// One search. Its methods return `None` if the whole search fails, which differs from finding nothing.
struct Search {
    visits_left: usize,
}

// === impl JsonPath ===

impl JsonPath {
    /// The first value that the path matches.
    pub(super) fn first<'a>(&'a self, object: &'a Value) -> Option<&'a Value> {
        Search { visits_left: MAX_VISITS }.eval_path(self, vec![object])?.first().copied()
    }
}

// === impl Search ===

impl Search {
    fn charge_visits(&mut self, count: usize) -> Option<()> {
        self.visits_left = self.visits_left.checked_sub(count)?;
        Some(())
    }

    fn eval_path<'a>(&mut self, path: &'a JsonPath, mut values: Vec<&'a Value>) -> Option<Vec<&'a Value>> {
        self.charge_visits(1 + path.0.len())?;
        for step in &path.0 {
            for value in std::mem::take(&mut values) {
                let found = self.eval_step(step, value)?;
                self.charge_visits(found.len())?;
                values.extend(found);
            }
        }
        Some(values)
    }

    fn eval_step<'a>(&mut self, step: &'a Step, value: &'a Value) -> Option<Vec<&'a Value>> {
        let mut found = Vec::new();
        match step {
            Step::Field(name) => found.extend(value.get(name)),
            Step::Wildcard => found.extend(children(value)),
            Step::Descent => self.descend(value, &mut found)?,
            Step::Slice { .. } if value.is_null() => {}
            Step::Slice { start, end, stride } => {
                let items = value.as_array()?;
                let index = |at: isize| usize::try_from(at).ok().or_else(|| items.len().checked_add_signed(at));
                let range = index(*start)?..end.map_or(Some(items.len()), index)?;
                let stride = usize::try_from(*stride).ok().filter(|stride| *stride > 0)?;
                found.extend(items.get(range)?.iter().step_by(stride));
            }
            Step::Union(paths) => {
                for path in paths {
                    found.extend(self.eval_path(path, vec![value])?);
                }
            }
            Step::Filter(left, comparison) => {
                for item in value.as_array()? {
                    let left = self.eval_path(left, vec![item])?;
                    let passes = match comparison {
                        Some((operator, right)) => compare(&left, operator, &self.eval_path(right, vec![item])?)?,
                        None => !left.is_empty(),
                    };
                    found.extend(passes.then_some(item));
                }
            }
            Step::Literal(literal) => found.push(literal),
            Step::Identifier => return None,
        }
        Some(found)
    }

    /// Finds all non-empty containers, outermost first.
    fn descend<'a>(&mut self, value: &'a Value, found: &mut Vec<&'a Value>) -> Option<()> {
        self.charge_visits(1)?;
        found.extend(children(value).next().map(|_| value));
        children(value).try_for_each(|child| self.descend(child, found))
    }
}

fn children(value: &Value) -> impl Iterator<Item = &Value> {
    let fields = value.as_object().into_iter().flat_map(serde_json::Map::values);
    fields.chain(value.as_array().into_iter().flatten())
}

/// Only single scalars of the same type can be compared. Integers and floats are different types.
fn compare(left: &[&Value], operator: &str, right: &[&Value]) -> Option<bool> {
    let order = match (left, right) {
        ([], _) | ([_], []) => return Some(false),
        ([Value::String(left)], [Value::String(right)]) => left.cmp(right),
        ([Value::Bool(left)], [Value::Bool(right)]) if matches!(operator, "==" | "!=") => left.cmp(right),
        ([left], [right]) if left.is_f64() && right.is_f64() => left.as_f64().partial_cmp(&right.as_f64())?,
        ([left], [right]) => left.as_i64()?.cmp(&right.as_i64()?),
        _ => return None,
    };
    let predicate = match operator {
        "==" => Ordering::is_eq,
        "!=" => Ordering::is_ne,
        "<" => Ordering::is_lt,
        "<=" => Ordering::is_le,
        ">" => Ordering::is_gt,
        ">=" => Ordering::is_ge,
        _ => return None,
    };
    Some(predicate(order))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn paths_match_client_go() {
        let object = json!({"a.b/c": 0, "a": {"b": 1}, "l": [{"n": 2, "x-y": "a)"}, {"n": 3, "ok": true}]});
        for (path, found) in [
            (r".a\.b/c", Some(0)),
            (".a['b']", Some(1)),
            (".a['z', 'b']", Some(1)),
            (".a.*", Some(1)),
            (".a[*]", None),
            ("..n", Some(2)),
            (".l[*].n", Some(2)),
            (".l[-1].n", Some(3)),
            (".l[-1:].n", Some(3)),
            (".l[0:3].n", None),
            (".l[::0].n", None),
            (".l[?(@.ok)].n", Some(3)),
            (".l[?(@.ok==true)].n", Some(3)),
            (".l[?(@.n > 2)].n", Some(3)),
            (".l[?(@.n > 2.5)].n", None),
            (".l[?(@.x-y == 'a)')].n", Some(2)),
            (".l[?(@.x-y==a)].n", None),
        ] {
            assert_eq!(JsonPath::parse(path).expect(path).first(&object).and_then(Value::as_i64), found, "{path}");
        }
        for path in [".l[", ".l[a]", r#".a["b"]"#, ".a | b", ".l[?(@.n==2 && @.ok)]", "....a"] {
            assert!(JsonPath::parse(path).is_none(), "{path}");
        }
    }

    #[test]
    fn searches_are_bounded() {
        assert!(JsonPath::parse(&("[?(@".repeat(100_000) + &")]".repeat(100_000))).is_none());
        let lists = (0..60).fold(json!(1), |inner, _| json!([inner]));
        assert_eq!(JsonPath::parse(&"[0,0]".repeat(60)).unwrap().first(&lists), None);
    }
}
