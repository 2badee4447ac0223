//! Reads and sets `status.conditions`.

use serde_json::{Value, json};

use crate::tree;

fn all(object: &Value) -> &[Value] {
    tree::list(object, &["status", "conditions"])
}

/// Finds an object's condition by type.
pub fn find<'a>(object: &'a Value, ty: &str) -> Option<&'a Value> {
    all(object).iter().find(|condition| condition["type"] == ty)
}

/// Whether a condition of an object is `True`.
pub fn is_true(object: &Value, ty: &str) -> bool {
    all(object).iter().any(|condition| condition["type"] == ty && condition["status"] == "True")
}

/// Sets a condition. Its last transition time changes only when its status does.
pub fn set(object: &mut Value, ty: &str, value: bool, reason: &str, message: &str, now: &str) {
    let status = if value { "True" } else { "False" };
    let transition_time = match find(object, ty) {
        Some(existing) if existing["status"] == status => existing["lastTransitionTime"].clone(),
        _ => now.into(),
    };
    let entry = json!({"type": ty, "status": status, "lastTransitionTime": transition_time, "reason": reason, "message": message});
    let mut conditions = all(object).to_vec();
    match conditions.iter_mut().find(|condition| condition["type"] == ty) {
        Some(existing) => *existing = entry,
        None => conditions.push(entry),
    }
    tree::set(object, &["status", "conditions"], conditions);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transition_time_changes_only_with_the_status() {
        let transition_time =
            |object: &Value| find(object, "Ready").map(|condition| condition["lastTransitionTime"].clone());
        let mut object = json!({"status": {"conditions": [{"type": "Other", "status": "True"}]}});
        set(&mut object, "Ready", true, "Done", "it is done", "t1");
        set(&mut object, "Ready", true, "Done", "it is still done", "t2");
        assert_eq!((is_true(&object, "Ready"), transition_time(&object)), (true, Some(json!("t1"))));
        set(&mut object, "Ready", false, "Undone", "", "t3");
        assert_eq!((is_true(&object, "Ready"), transition_time(&object)), (false, Some(json!("t3"))));
        assert!(is_true(&object, "Other") && !is_true(&object, "None"));
    }
}
