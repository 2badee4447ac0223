//! Get and list: from the cache if it is fresh enough, and otherwise from the store.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::{Value, json};
use tokio::time::Instant;
use trireme_kinds::Kind;
use trireme_machinery::codec::json as go_json;
use trireme_machinery::status::{Reason, Status};
use trireme_machinery::{fields, labels, shard};

use super::converted_selection;
use super::engine::{Engine, Target};
use crate::cache::{Selection, Shards, Snapshot};
use crate::conversion::uses_webhook;
use crate::error::Error;
use crate::input::options::{ListOptions, RevisionMatch};
use crate::storage::client::{self, PageRequest};
use crate::types::{Context, Stored};

/// Go-compatible base64: trailing bits are not an error.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::RequireNone)
        .with_decode_allow_trailing_bits(true),
);
/// How long a linearizable read waits for the cache before it goes to the store.
const CACHE_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a read waits for a revision that is ahead of the cache.
const REVISION_TIMEOUT: Duration = Duration::from_secs(3);

/// Objects of a kind at a revision.
#[derive(Debug)]
pub(crate) struct ListResponse {
    /// The kind in the requested version.
    pub(crate) kind: Arc<Kind>,
    /// The objects, ordered by key.
    pub(crate) items: Vec<Arc<Stored>>,
    /// The revision of the list.
    pub(crate) revision: i64,
    /// The token for the next page.
    pub(crate) continue_token: String,
    /// The number of remaining items, if known.
    pub(crate) remaining: Option<i64>,
    /// The shard selector, if the request had one.
    pub(crate) shards: Option<shard::Selector>,
}

/// How fresh a read has to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// Linearizable.
    Linearizable,
    /// Any revision.
    Any,
    /// At least this revision.
    AtLeast(i64),
}

/// Where a linearizable read can be served.
enum Source {
    Cache,
    Store,
}

// === impl Engine ===

impl Engine {
    /// Gets one object; `revision` is as in GetOptions.
    pub(crate) async fn get_object(
        &self,
        context: &Context,
        target: &Target,
        revision: Option<u64>,
    ) -> Result<Arc<Stored>, Status> {
        let kind = &target.kind;
        let key = self.key(kind, &target.namespace, &target.name);
        let found = match self.choose_source(context, Freshness::from_revision(revision)).await? {
            Source::Cache if !self.cache.is_unreadable(&kind.storage, &key) => self.cache.get(&kind.storage, &key),
            // For an unreadable object, reading from the store yields the error.
            Source::Cache | Source::Store => self.read_key(kind, &key, context.deadline).await?.map(Arc::new),
        };
        found.ok_or_else(|| target.not_found())
    }

    /// Reads one key from the store, linearizably.
    pub(crate) async fn read_key(&self, kind: &Kind, key: &str, deadline: Instant) -> Result<Option<Stored>, Status> {
        let (kv, _) = self.client.get(key, deadline).await?;
        match kv {
            Some(kv) => self.decode_stored(kind, &kv).await.map(Some),
            None => Ok(None),
        }
    }

    /// Waits until the cache is as fresh as requested. A linearizable read falls back to the store if the cache lags.
    async fn choose_source(&self, context: &Context, freshness: Freshness) -> Result<Source, Status> {
        match freshness {
            Freshness::Any => {
                if !self.cache.head().synced && !self.cache.wait_for_revision(0, context.deadline).await {
                    return Err(Status::too_many_requests("the API server's watch cache has not synced yet", 1));
                }
                Ok(Source::Cache)
            }
            Freshness::AtLeast(revision) => {
                let deadline = context.deadline.min(Instant::now() + REVISION_TIMEOUT);
                if self.cache.wait_for_revision(revision, deadline).await {
                    return Ok(Source::Cache);
                }
                Err(self.too_large_revision(revision))
            }
            Freshness::Linearizable => {
                let revision = self.read_index.get(context.deadline).await?;
                let deadline = context.deadline.min(Instant::now() + CACHE_TIMEOUT);
                Ok(if self.cache.wait_for_revision(revision, deadline).await { Source::Cache } else { Source::Store })
            }
        }
    }

    /// Waits until the cache has everything currently in the store. Returns false if it lags.
    pub(crate) async fn wait_until_cache_current(&self, context: &Context) -> Result<bool, Status> {
        Ok(matches!(self.choose_source(context, Freshness::Linearizable).await?, Source::Cache))
    }

    /// Waits for the cache; unlike a read, a watch has no other source.
    pub(crate) async fn wait_for_freshness(&self, context: &Context, freshness: Freshness) -> Result<(), Status> {
        if freshness != Freshness::Linearizable {
            return self.choose_source(context, freshness).await.map(|_| ());
        }
        let revision = self.read_index.get(context.deadline).await?;
        let deadline = context.deadline.min(Instant::now() + REVISION_TIMEOUT);
        if self.cache.wait_for_revision(revision, deadline).await {
            Ok(())
        } else {
            Err(self.too_large_revision(revision))
        }
    }

    fn too_large_revision(&self, requested: i64) -> Status {
        let number = |revision: i64| u64::try_from(revision).unwrap_or(0);
        Status::too_large_resource_version(number(requested), number(self.cache.head().revision), 1)
    }

    /// Builds the selection of a list or watch.
    pub(crate) fn selection(&self, target: &Target, options: &ListOptions) -> Result<Selection, Status> {
        let kind = &target.kind;
        let invalid = |error: trireme_machinery::Error| Status::bad_request(error.to_string());
        let labels = labels::Selector::parse(&options.label_selector).map_err(invalid)?;
        let parsed = fields::Selector::parse(&options.field_selector).map_err(invalid)?;
        let selectable = kind.selectable_field_names();
        for requirement in parsed.requirements() {
            if !selectable.contains(&requirement.field.as_str()) {
                let field = &requirement.field;
                let reason = match kind.custom {
                    Some(_) => format!("field label not supported: {field}"),
                    None => fields::unknown_field(field, &selectable),
                };
                return Err(Status::bad_request(reason));
            }
        }
        let shards = match options.shard_selector.as_str() {
            "" => None,
            text => {
                let reject = |error| Status::bad_request(format!("invalid shard selector: {error}"));
                Some(Shards { resource: kind.group_resource(), selector: text.parse().map_err(reject)? })
            }
        };
        let parsed = restrict_to_name(parsed, &target.name)?;
        let name = parsed.requires_exact("metadata.name").unwrap_or_default();
        let is_single = !name.is_empty() && (!kind.namespaced || !target.namespace.is_empty());
        let codec = self.codec(kind)?;
        let is_storage_version = codec.kind.api_version() == kind.api_version();
        Ok(Selection {
            prefix: self.key(kind, &target.namespace, ""),
            key: is_single.then(|| self.key(kind, &target.namespace, name)),
            labels,
            fields: parsed,
            shards,
            requested_kind: (!is_storage_version || uses_webhook(kind)).then(|| kind.clone()),
        })
    }

    /// Lists objects.
    pub(crate) async fn list_objects(
        &self,
        context: &Context,
        target: &Target,
        options: &ListOptions,
    ) -> Result<ListResponse, Status> {
        let selection = self.selection(target, options)?;
        let Some(prefilter) = converted_selection::prefilter(&target.kind, &selection) else {
            return self.list_selected(context, target, options, &selection).await;
        };
        let list = self.list_selected(context, target, options, &prefilter).await?;
        let mut list = self.list_to_requested_version(list).await?;
        list.items.retain(|object| selection.selects(object));
        list.remaining = None;
        Ok(list)
    }

    async fn list_selected(
        &self,
        context: &Context,
        target: &Target,
        options: &ListOptions,
        selection: &Selection,
    ) -> Result<ListResponse, Status> {
        if !options.continue_token.is_empty() {
            let token = ContinueToken::decode(&options.continue_token)?;
            if options.revision.is_some_and(|revision| revision > 0) {
                return Err(Status::bad_request("specifying resource version is not allowed when using continue"));
            }
            let limit = options.limit;
            return match token.revision {
                // Continue from the current state. This token is issued in response to an expired one.
                -1 => self.list_at(context, target, selection, 0, &token.start, limit).await,
                revision => match self.list_at(context, target, selection, revision, &token.start, limit).await {
                    Err(status) if status.is_gone() => Err(ContinueToken::expired(&token.start)),
                    other => other,
                },
            };
        }
        let exact = match (options.revision_match, options.revision) {
            (Some(RevisionMatch::Exact), Some(revision)) => Some(revision),
            // A limit without `resourceVersionMatch` is the legacy form of an exact match.
            (None, Some(revision)) if revision > 0 && options.limit > 0 => Some(revision),
            _ => None,
        };
        if let Some(revision) = exact {
            let revision = i64::try_from(revision).unwrap_or(i64::MAX);
            self.choose_source(context, Freshness::AtLeast(revision)).await?;
            return self.list_at(context, target, selection, revision, "", options.limit).await;
        }
        let limit = if options.revision == Some(0) { 0 } else { options.limit };
        match self.choose_source(context, Freshness::from_revision(options.revision)).await? {
            Source::Cache => self.list_cached(target, selection, limit),
            Source::Store => self.list_at(context, target, selection, 0, "", limit).await,
        }
    }

    fn list_cached(&self, target: &Target, selection: &Selection, limit: usize) -> Result<ListResponse, Status> {
        let (snapshot, revision) = self.cache.snapshot(&target.kind.storage).ok_or_else(Status::unknown_resource)?;
        snapshot.check_readable(selection)?;
        Ok(page_from_snapshot(&target.kind, &snapshot, selection, limit, revision))
    }

    /// Lists from the store at a revision (0 for the latest), starting after `start` (relative to the selection's
    /// prefix).
    async fn list_at(
        &self,
        context: &Context,
        target: &Target,
        selection: &Selection,
        revision: i64,
        start: &str,
        limit: usize,
    ) -> Result<ListResponse, Status> {
        const BATCH_SIZE: usize = 500;
        let prefix = &selection.prefix;
        // A token's start ends in a zero byte, which makes it the first key after the one it names.
        let mut after = match start.strip_suffix('\0') {
            Some(name) => format!("{prefix}{name}"),
            None => String::new(),
        };
        let mut list_revision = revision;
        let mut items: Vec<Arc<Stored>> = Vec::new();
        let batch_size = if limit > 0 && selection.is_unfiltered() { limit + 1 } else { BATCH_SIZE };
        loop {
            let page = PageRequest {
                after: &after,
                limit: i64::try_from(batch_size).unwrap_or(i64::MAX),
                revision: list_revision,
            };
            let response = self.client.page(prefix, page, context.deadline).await.map_err(|error| match error {
                Error::FutureRevision => self.too_large_revision(list_revision),
                Error::Compacted => Status::expired(format!(
                    "The provided from parameter is too old to display a consistent list result. \
                     The resourceVersion for the provided list is too old: {list_revision}"
                )),
                other => other.status(),
            })?;
            if list_revision == 0 {
                list_revision = client::revision(&response);
            }
            let (count, more) = (response.count, response.more);
            for (index, kv) in response.kvs.iter().enumerate() {
                let stored = self.decode_stored(&target.kind, kv).await?;
                let key = stored.key.to_string();
                if selection.selects(&stored) {
                    if limit > 0 && items.len() == limit {
                        let remaining_count = count - i64::try_from(index).unwrap_or(0);
                        let remaining = selection.is_unfiltered().then_some(remaining_count);
                        let continue_token = ContinueToken::after(&items, prefix, list_revision);
                        return Ok(ListResponse {
                            continue_token,
                            remaining,
                            ..ListResponse::new(&target.kind, selection, items, list_revision)
                        });
                    }
                    items.push(Arc::new(stored));
                }
                after = key;
            }
            if !more {
                return Ok(ListResponse::new(&target.kind, selection, items, list_revision));
            }
        }
    }
}

// === impl Freshness ===

impl Freshness {
    /// The freshness that a resourceVersion requests.
    pub(crate) fn from_revision(revision: Option<u64>) -> Self {
        match revision {
            None => Self::Linearizable,
            Some(0) => Self::Any,
            Some(revision) => Self::AtLeast(i64::try_from(revision).unwrap_or(i64::MAX)),
        }
    }
}

// === impl ListResponse ===

impl ListResponse {
    /// A complete list of a selection.
    fn new(kind: &Arc<Kind>, selection: &Selection, items: Vec<Arc<Stored>>, revision: i64) -> Self {
        let shards = selection.shards.as_ref().map(|shards| shards.selector.clone());
        Self { kind: kind.clone(), items, revision, continue_token: String::new(), remaining: None, shards }
    }
}

/// A list or watch with a name was authorized for that name, and must select no other. Follows upstream's `listOpts`.
fn restrict_to_name(selector: fields::Selector, name: &str) -> Result<fields::Selector, Status> {
    if name.is_empty() || selector.requires_exact("metadata.name") == Some(name) {
        Ok(selector)
    } else if selector.is_empty() {
        Ok(fields::Selector::equals("metadata.name", name))
    } else {
        Err(Status::bad_request("fieldSelector metadata.name doesn't match requested name"))
    }
}

fn page_from_snapshot(
    kind: &Arc<Kind>,
    snapshot: &Snapshot,
    selection: &Selection,
    limit: usize,
    revision: i64,
) -> ListResponse {
    let mut response = ListResponse::new(kind, selection, Vec::new(), revision);
    let mut rest = snapshot.select(selection);
    if limit == 0 {
        response.items = rest.cloned().collect();
        return response;
    }
    response.items = rest.by_ref().take(limit).cloned().collect();
    let remaining_count = if selection.is_unfiltered() { rest.count() } else { usize::from(rest.next().is_some()) };
    if remaining_count > 0 {
        response.continue_token = ContinueToken::after(&response.items, &selection.prefix, revision);
        response.remaining = selection.is_unfiltered().then(|| i64::try_from(remaining_count).unwrap_or(i64::MAX));
    }
    response
}

/// Upstream's continue token.
struct ContinueToken {
    revision: i64,
    /// Relative to the list's prefix.
    start: String,
}

// === impl ContinueToken ===

impl ContinueToken {
    /// Returns a token that continues after the last of these objects.
    fn after(items: &[Arc<Stored>], prefix: &str, revision: i64) -> String {
        let last = items.last().map_or("", |object| object.key.strip_prefix(prefix).unwrap_or(&object.key));
        Self { revision, start: format!("{last}\0") }.encode()
    }

    fn encode(&self) -> String {
        let text = json!({"v": "meta.k8s.io/v1", "rv": self.revision, "start": self.start}).to_string();
        BASE64.encode(text)
    }

    fn decode(text: &str) -> Result<Self, Status> {
        let reject = |reason: String| Status::bad_request(format!("invalid continue token: {reason}"));
        let invalid = |reason: String| reject(format!("continue key is not valid: {reason}"));
        let bytes = BASE64.decode(text.trim_end_matches('=')).map_err(|error| {
            use base64::DecodeError::{InvalidByte, InvalidLastSymbol};
            let at = match error {
                InvalidByte(at, _) | InvalidLastSymbol { offset: at, .. } => at,
                _ => text.len(),
            };
            invalid(format!("illegal base64 data at input byte {at}"))
        })?;
        let value = go_json::parse(&bytes).map_err(|error| invalid(error.to_string()))?.value;
        if value["v"] != "meta.k8s.io/v1" {
            let version = value["v"].as_str().unwrap_or_default();
            return Err(reject(format!(
                "continue key is not valid: server does not recognize this encoded version {version}"
            )));
        }
        let revision = value["rv"].as_i64().unwrap_or(0);
        if revision == 0 {
            return Err(reject(
                "continue key is not valid: incorrect encoded start resourceVersion (version meta.k8s.io/v1)"
                    .to_owned(),
            ));
        }
        let start = value["start"].as_str().unwrap_or_default();
        if start.is_empty() {
            return Err(reject(
                "continue key is not valid: encoded start key empty (version meta.k8s.io/v1)".to_owned(),
            ));
        }
        // kube-apiserver's cache writes a leading slash; its storage layer does not.
        let start = start.strip_prefix('/').unwrap_or(start);
        if start.contains("/../") || start.starts_with("../") || start.starts_with('/') {
            return Err(reject(format!("continue key is not valid: {start}")));
        }
        Ok(Self { revision, start: start.to_owned() })
    }

    /// 410, with a token that continues from the current state.
    fn expired(start: &str) -> Status {
        let mut status = Status::failure(
            410,
            Reason::Expired,
            "The provided continue parameter is too old to display a consistent list result. You can start a new list \
             without the continue parameter, or use the continue token in this response to retrieve the remainder of the \
             results. Continuing with the provided token results in an inconsistent list - objects that were created, \
             modified, or deleted between the time the first chunk was returned and now may show up in the list.",
        );
        let token = Self { revision: -1, start: start.to_owned() }.encode();
        status.metadata = Value::Object(serde_json::Map::from_iter([("continue".to_owned(), Value::String(token))]));
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continue_tokens_match_upstream() {
        let token = ContinueToken { revision: 7, start: "a/b\0".to_owned() };
        let decoded = ContinueToken::decode(&token.encode()).unwrap();
        assert_eq!((decoded.revision, decoded.start.as_str()), (7, "a/b\0"));
        let from_cacher = BASE64.encode(r#"{"v":"meta.k8s.io/v1","rv":223,"start":"/a\u0000"}"#);
        assert_eq!(ContinueToken::decode(&from_cacher).unwrap().start, "a\0");
        let rejection = ContinueToken::decode("garbage").err().unwrap();
        assert_eq!(
            rejection.message,
            "invalid continue token: continue key is not valid: \
             invalid character '\\u0081' looking for beginning of value"
        );
        assert_eq!(rejection.code, 400);
    }
}
