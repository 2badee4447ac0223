//! Kubernetes' WebSocket subprotocols: each message begins with the number of its channel.

use actix_ws::AggregatedMessage;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};

/// The encoding of messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Codec {
    /// The channel number as a byte, then the raw data.
    Binary,
    /// The channel number as an ASCII digit, then the data in base64.
    Base64,
}

/// A decoded message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Input {
    Data {
        channel: u8,
        data: Bytes,
    },
    /// Version 5: the client has closed this channel.
    CloseChannel {
        channel: u8,
    },
    /// The peer has closed the connection.
    Closed,
    Ignored,
}

/// The channel that closes others.
const CLOSE: u8 = 255;

impl Codec {
    /// The codec of a subprotocol.
    pub(super) fn from_protocol(protocol: &str) -> Self {
        if protocol.contains("base64") { Self::Base64 } else { Self::Binary }
    }

    /// Decodes by the subprotocol, not by the message type: the Python client sends binary data as text messages.
    pub(super) fn decode(self, message: AggregatedMessage) -> Input {
        let mut bytes = match message {
            AggregatedMessage::Binary(bytes) => bytes,
            AggregatedMessage::Text(text) => text.into_bytes(),
            AggregatedMessage::Close(_) => return Input::Closed,
            AggregatedMessage::Ping(_) | AggregatedMessage::Pong(_) => return Input::Ignored,
        };
        match (self, bytes.first().copied()) {
            (_, None) => Input::Ignored,
            (Self::Binary, Some(CLOSE)) => {
                bytes.get(1).map_or(Input::Ignored, |channel| Input::CloseChannel { channel: *channel })
            }
            (Self::Binary, Some(channel)) => Input::Data { channel, data: bytes.split_off(1) },
            (Self::Base64, Some(digit)) if digit.is_ascii_digit() => {
                Input::Data { channel: digit - b'0', data: STANDARD.decode(&bytes[1..]).unwrap_or_default().into() }
            }
            (Self::Base64, Some(_)) => Input::Ignored,
        }
    }

    /// Sends on a channel. Returns false if the client has disconnected.
    pub(super) async fn send(self, session: &mut actix_ws::Session, channel: u8, data: &[u8]) -> bool {
        match self {
            Self::Binary => {
                let mut message = BytesMut::with_capacity(data.len() + 1);
                message.extend_from_slice(&[channel]);
                message.extend_from_slice(data);
                session.binary(message.freeze()).await.is_ok()
            }
            Self::Base64 => session.text(format!("{channel}{}", STANDARD.encode(data))).await.is_ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_channels() {
        let binary = |bytes: &'static [u8]| Codec::Binary.decode(AggregatedMessage::Binary(Bytes::from_static(bytes)));
        assert_eq!(binary(b"\x00hi"), Input::Data { channel: 0, data: Bytes::from_static(b"hi") });
        assert_eq!(binary(b"\xff\x00"), Input::CloseChannel { channel: 0 });
        assert_eq!(binary(b""), Input::Ignored);
        let text = Codec::Binary.decode(AggregatedMessage::Text("\0hi".into()));
        assert_eq!(text, Input::Data { channel: 0, data: Bytes::from_static(b"hi") });
        let text = Codec::Base64.decode(AggregatedMessage::Text("0aGk=".into()));
        assert_eq!(text, Input::Data { channel: 0, data: Bytes::from_static(b"hi") });
    }
}
