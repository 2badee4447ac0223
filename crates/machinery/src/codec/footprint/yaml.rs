//! The footprint of YAML, with its aliases expanded.

use std::collections::HashMap;

use granit_parser::{Event, ScalarStyle};
use serde::de::IgnoredAny;

use super::{Footprint, LIST_BYTES, MAP_BYTES, json};
use crate::Error;
use crate::codec::MAX_DEPTH;
use crate::codec::yaml::{events, excessive_aliasing};

/// An unclosed list or map.
struct Open {
    is_list: bool,
    /// The number of keys and values so far.
    len: usize,
    anchor: usize,
    /// The footprint of what precedes its contents.
    before: Footprint,
}

/// Measures the first document of a YAML stream, and stops once it exceeds `limit`.
///
/// # Errors
/// The copy for an anchor or an alias exceeds the limit.
pub fn yaml(text: &[u8], limit: &Footprint) -> Result<Footprint, Error> {
    // The parser tries such a text as JSON first.
    let as_json = if text.first() == Some(&b'{') { Some(json(text)) } else { None };
    if let Some(as_json) = as_json.filter(|_| serde_json::from_slice::<IgnoredAny>(text).is_ok()) {
        return Ok(as_json);
    }
    let as_yaml = std::str::from_utf8(text).map_or(Ok(Footprint::default()), |text| measure(text, limit))?;
    Ok(as_yaml.combine(as_json.unwrap_or_default(), usize::max))
}

fn measure(text: &str, limit: &Footprint) -> Result<Footprint, Error> {
    let (mut total, mut stack) = (Footprint::default(), Vec::<Open>::new());
    let mut anchors: HashMap<usize, (Footprint, bool)> = HashMap::new();
    let mut parser = events(text);
    while !total.exceeds(limit)
        && stack.len() <= MAX_DEPTH
        && let Some(Ok((event, _))) = parser.next_event()
    {
        let is_copy = match event {
            Event::Scalar { value: text, style, anchor_id: anchor, .. } => {
                let is_plain = matches!(style, ScalarStyle::Plain { .. });
                let is_null = is_plain && matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
                let is_key = start_node(&mut total, &mut stack, is_null);
                let before = total;
                if is_key {
                    total.add_key(text.len());
                } else if is_null || (is_plain && text.parse::<f64>().is_ok()) {
                    total.bytes += text.len();
                } else {
                    total.add_string(text.len());
                }
                record_anchor(&mut total, &mut anchors, anchor, before, is_null)
            }
            Event::Alias { anchor_id: anchor, .. } => {
                let Some(&(contents, is_object)) = anchors.get(&anchor) else { break };
                if start_node(&mut total, &mut stack, is_object) {
                    total.add_key(0);
                }
                total.add(contents);
                true
            }
            Event::SequenceStart { anchor_id: anchor, .. } => {
                start_node(&mut total, &mut stack, false);
                stack.push(Open { is_list: true, len: 0, anchor, before: total });
                total.bytes += LIST_BYTES;
                false
            }
            Event::MappingStart { anchor_id: anchor, .. } => {
                start_node(&mut total, &mut stack, true);
                stack.push(Open { is_list: false, len: 0, anchor, before: total });
                false
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Some(open) = stack.pop() else { break };
                record_anchor(&mut total, &mut anchors, open.anchor, open.before, !open.is_list)
            }
            Event::DocumentEnd { .. } | Event::StreamEnd { .. } => break,
            _ => false,
        };
        if is_copy && total.exceeds(limit) {
            return Err(excessive_aliasing());
        }
    }
    Ok(total)
}

/// Counts a node's place in the open container. Returns whether the node is a key.
fn start_node(total: &mut Footprint, stack: &mut [Open], is_object: bool) -> bool {
    let Some((parent, ancestors)) = stack.split_last_mut() else { return false };
    parent.len += 1;
    if parent.is_list && is_object {
        total.add_item();
    }
    // An item's map is already counted, but not in the copies for its anchor.
    let is_item = ancestors.last().is_some_and(|open| open.is_list) && parent.anchor == 0;
    if !parent.is_list && parent.len == 1 && !is_item {
        total.bytes += MAP_BYTES;
    }
    let is_key = !parent.is_list && parent.len % 2 == 1;
    if !is_key {
        total.add_value();
    }
    is_key
}

/// Counts the copy that the parser keeps of an anchored node. Returns whether the node has an anchor.
fn record_anchor(
    total: &mut Footprint,
    anchors: &mut HashMap<usize, (Footprint, bool)>,
    anchor: usize,
    before: Footprint,
    is_object: bool,
) -> bool {
    if anchor == 0 {
        return false;
    }
    let contents = total.combine(before, usize::saturating_sub);
    anchors.insert(anchor, (contents, is_object));
    // The copy is not part of the result, so it counts only as memory.
    total.bytes += contents.bytes + MAP_BYTES;
    true
}
