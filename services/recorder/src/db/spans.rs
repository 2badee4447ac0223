//! Stores and reads spans. A row holds those of one trace that arrived together, as compressed JSON.

use std::collections::HashSet;

use futures::TryStreamExt as _;
use trireme_history::{Span, sort_spans};
use trireme_machinery::infallible;

use super::sql::Param;
use super::{Db, Table, with_timeout};
use crate::error::Error;

/// The size of the JSON after which no further row of a trace is read.
const MAX_TRACE_BYTES: usize = 16 << 20;

#[derive(Debug)]
pub(crate) struct SpanRow {
    trace_id: String,
    count: u64,
    data: Vec<u8>,
}

impl SpanRow {
    pub(crate) fn new(trace_id: String, spans: &[Span]) -> Self {
        let data = lz4_flex::block::compress_prepend_size(&infallible::to_vec(spans));
        Self { trace_id, count: spans.len() as u64, data }
    }
}

impl Db {
    pub(crate) async fn append_spans(&self, rows: Vec<SpanRow>, now: i64) -> Result<(), Error> {
        let count = rows.iter().map(|row| row.count).sum();
        let rows = rows.into_iter().map(|row| vec![now.into(), row.trace_id.into(), Param::Bytes(row.data)]).collect();
        with_timeout(async {
            let mut transaction = self.0.pool().begin().await?;
            self.insert(&mut transaction, Table::Spans, rows).await?;
            transaction.commit().await?;
            metrics::counter!("recorder_spans_total").increment(count);
            Ok(())
        })
        .await
    }

    /// The first `limit` spans of a trace that arrived, and whether there are more.
    pub(crate) async fn spans(&self, trace_id: &str, limit: usize) -> Result<(Vec<Span>, bool), Error> {
        with_timeout(async {
            let query = sqlx::query_scalar("SELECT spans FROM recorder_spans WHERE trace_id = $1 ORDER BY time_us");
            let mut rows = query.bind(trace_id).fetch(self.0.pool());
            let (mut spans, mut ids, mut bytes) = (Vec::new(), HashSet::new(), 0);
            while spans.len() <= limit
                && bytes <= MAX_TRACE_BYTES
                && let Some(data) = rows.try_next().await?
            {
                let (decoded, size) = decode(data).map_err(sqlx::Error::Decode)?;
                bytes += size;
                // A sender that got no response sends its batch again.
                spans.extend(decoded.into_iter().filter(|span| ids.insert(span.id.clone())));
            }
            let more = spans.len() > limit || bytes > MAX_TRACE_BYTES;
            spans.truncate(limit);
            sort_spans(&mut spans);
            Ok((spans, more))
        })
        .await
    }
}

fn decode(data: Vec<u8>) -> Result<(Vec<Span>, usize), sqlx::error::BoxDynError> {
    let json = lz4_flex::block::decompress_size_prepended(&data)?;
    Ok((serde_json::from_slice(&json)?, json.len()))
}
