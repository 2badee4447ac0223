//! Parses PEM (RFC 7468) as Go does, skipping anything that is not a complete block.

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};

/// Go accepts non-zero trailing bits.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));
/// The length of a body line.
const LINE_LEN: usize = 64;

/// A block of a PEM text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// The label, such as `CERTIFICATE`.
    pub label: String,
    /// Whether headers precede the body (RFC 1421).
    pub has_headers: bool,
    /// The decoded body.
    pub contents: Vec<u8>,
}

/// The blocks of a text, in order.
pub fn blocks(text: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut lines = text.lines().map(str::trim_end);
    while let Some(line) = lines.next() {
        let Some(label) = line.strip_prefix("-----BEGIN ").and_then(|rest| rest.strip_suffix("-----")) else {
            continue;
        };
        // If the block is unterminated, its lines are scanned again.
        let mut rest = lines.clone();
        let mut body: Vec<&str> = Vec::new();
        let end = rest.find(|line| {
            let is_end = line.starts_with("-----");
            if !is_end {
                body.push(*line);
            }
            is_end
        });
        if end.and_then(|end| end.strip_prefix("-----END ")?.strip_suffix("-----")) != Some(label) {
            continue;
        }
        let headers = body.iter().take_while(|line| line.contains(':')).count();
        let text: String = body[headers..].iter().flat_map(|line| line.split_whitespace()).collect();
        let Ok(contents) = BASE64.decode(text) else { continue };
        blocks.push(Block { label: label.to_owned(), has_headers: headers > 0, contents });
        lines = rest;
    }
    blocks
}

impl Block {
    /// The block as text, without headers.
    pub fn encode(&self) -> String {
        let body = BASE64.encode(&self.contents);
        let mut text = format!("-----BEGIN {}-----\n", self.label);
        let mut rest = body.as_str();
        while !rest.is_empty() {
            let (line, tail) = rest.split_at(rest.len().min(LINE_LEN));
            text.push_str(line);
            text.push('\n');
            rest = tail;
        }
        text.push_str(&format!("-----END {}-----\n", self.label));
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_found_between_other_text() {
        let text = "a comment\n-----BEGIN A-----\nAQI=\n-----END A-----\n\r\n-----BEGIN B-----\r\nKey: value\r\n\r\nAw==\r\n\
                    -----END B-----";
        let block = |label: &str, has_headers, contents: &[u8]| Block {
            label: label.to_owned(),
            has_headers,
            contents: contents.to_vec(),
        };
        assert_eq!(blocks(text), [block("A", false, &[1, 2]), block("B", true, &[3])]);
    }

    #[test]
    fn skips_malformed_blocks() {
        let valid = "-----BEGIN A-----\nAQI=\n-----END A-----\n";
        for malformed in [
            "-----BEGIN A-----\nAQI=\n",
            "-----BEGIN A-----\nAQI=\n-----END B-----\n",
            "-----BEGIN A-----\n!\n-----END A-----\n",
        ] {
            assert_eq!(blocks(&format!("{malformed}{valid}")), blocks(valid), "{malformed}");
        }
        assert!(blocks("").is_empty());
    }

    #[test]
    fn lines_have_64_characters() {
        let block = Block { label: "A".to_owned(), has_headers: false, contents: vec![0; 49] };
        let text = block.encode();
        let lengths: Vec<usize> = text.lines().map(str::len).collect();
        assert_eq!(lengths, [17, 64, 4, 15]);
        assert_eq!(blocks(&text), [block]);
    }
}
